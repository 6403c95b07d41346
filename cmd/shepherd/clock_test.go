package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// clockFile names a file that says by how much the daemon's wall clock is wrong.
const clockFile = "SHEPHERD_TEST_CLOCK"

const day = 24 * time.Hour

func clockFrom(path string) func() time.Time {
	return func() time.Time {
		text, err := os.ReadFile(path)
		if err != nil {
			panic(err)
		}
		offset, err := time.ParseDuration(string(text))
		if err != nil {
			panic(err)
		}
		return time.Now().Add(offset)
	}
}

// TestStandaloneFollowsItsClock: the cluster is created 400 days in the past and stopped, so all
// its certificates have expired at the next start. Then its clock runs ahead and is corrected.
func TestStandaloneFollowsItsClock(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	data, clock := filepath.Join(dir, "data"), filepath.Join(dir, "clock")
	args := []string{
		"--data-dir", data, "--run-dir", filepath.Join(dir, "run"), "--shim", buildProgram(t, "../shepherd-shim"),
		"--cgroup-root", "/shepherd-test-clock-" + strconv.Itoa(os.Getpid()), "--name", "solo", "--node-name", "solo",
		"--pod-log-dir", filepath.Join(dir, "pod-logs"), "--kubelet-dir", filepath.Join(dir, "kubelet"),
	}
	isolated := func(cmd *exec.Cmd) {
		cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS
		cmd.Env = append(cmd.Env, ownNetwork+"=1", clockFile+"="+clock)
	}
	var p *process
	for i, offset := range []time.Duration{-400 * day, 0, 200 * day, 0} {
		if err := pki.WriteFile(clock, []byte(offset.String())); err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		if i < 2 {
			p = start(t, isolated, append([]string{"--mode", "standalone"}, args...)...)
		}
		eventually(t, 20*time.Second, fmt.Sprint("with the clock at ", offset), func() error {
			for _, name := range []string{"pki/server", "pki/admin", "agent/agent"} {
				path := filepath.Join(data, name)
				if _, err := os.Stat(path + ".crt"); err != nil {
					return err
				}
				source, err := pki.OpenSource(filepath.Split(path))
				if err != nil {
					return err
				}
				if source.NeedsRenewal(time.Now().Add(offset)) {
					return fmt.Errorf("%s begins on %v", name, source.Leaf().NotBefore)
				}
			}
			if i == 0 && !strings.Contains(p.out.String(), "node registered") {
				return &unexpected{"the agent has not reached the API"}
			}
			return nil
		})
		t.Logf("with the clock at %v, all certificates were valid after %v", offset, time.Since(begun).Round(100*time.Millisecond))
		if log := p.out.String(); strings.Contains(log, "0001-01-01") || i > 0 && strings.Contains(log, "machine is joining") {
			t.Error("the log has a date of the year 1, or the agent needed its token")
		}
		if i == 2 { // so that it need not wait for its next heartbeat
			p.awaitLog("closed the connections of agents")
		}
		if i == 0 || i == 3 {
			p.signal(syscall.SIGTERM)
			p.wait(15 * time.Second)
		}
	}
	if clean := start(t, isolated, append([]string{"cleanup"}, args...)...); clean.wait(20*time.Second) != 0 {
		t.Errorf("cleanup: %s", clean.out)
	}
}
