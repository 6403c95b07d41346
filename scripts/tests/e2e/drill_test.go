package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// A drill that proves nothing fails, says why, and leaves nothing behind.
func TestDrillFailures(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	for args, want := range map[string]string{
		"--kill-command=true -o json":            `"verdict": "no-failover"`,
		"--kill-command=false":                   "the kill command failed",
		"--kill-command=true --kill-timeout=1ns": "did not end within",
		"--kill-command=":                        "--kill-command is empty",
	} {
		if out, code := p.drill(t, strings.Fields("--before 0s --after 100ms "+args)...); code != 1 || !strings.Contains(out, want) {
			t.Errorf("%s: exit code %d, want %q", args, code, want)
		}
	}
	drill := p.startDrill(t, "killing", "--before", "100ms", "--kill-command", "exec sleep 100")
	if err := drill.cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	drill.await(t, "interrupted")
	if code := drill.end(t); code != 1 {
		t.Errorf("exit code %d after Ctrl-C", code)
	}
	// A write that arrives after the cleanup is left to the garbage collector.
	c.await(t, 20*time.Second, "the cleanup", func(context.Context) error {
		if out := p.run(t, "get", "configmaps", "-o", "name"); strings.Contains(out, "drill") {
			return fmt.Errorf("%d ConfigMaps are left", strings.Count(out, "drill"))
		}
		return nil
	})
}

func TestDrillBesideCrashLoop(t *testing.T) {
	p := sharedCluster(t).sheepctl(t)
	p.run(t, "run", "crashing", "--image", toolsRef, "--", "exit", "1")
	p.afterwards(t, "delete", "pod", "crashing", "--timeout=300s")
	p.run(t, "wait", "pod/crashing", "--for=jsonpath={.status.containerStatuses[0].state.waiting.reason}=CrashLoopBackOff", "--timeout=300s")
	if out := p.passDrill(t, "--before", "0s", "--after", "200ms"); !regexp.MustCompile(`not counted +default/crashing: was crash-looping`).MatchString(out) {
		t.Error(out)
	}
}
