package runtime

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// beforeGenerations is the last commit whose shims had no generation.
const beforeGenerations = "5c06ef1e"

// buildEarlier returns the agent of testdata/earlier and the shim, as built from a commit.
func buildEarlier(t *testing.T, commit string) (agent, shim string) {
	t.Helper()
	testenv.History(t, commit)
	build := exec.Command("../../scripts/earlier", "agent", commit)
	build.Stderr = t.Output()
	out, err := build.Output()
	if err != nil {
		t.Fatalf("%s: %v", build, err)
	}
	dir := strings.TrimSuffix(string(out), "\n")
	return filepath.Join(dir, "earlier"), filepath.Join(dir, "shepherd-shim")
}

// runEarlier leaves pods of that commit running, each with the container "a".
func runEarlier(t *testing.T, commit string, pods ...PodConfig) Config {
	program, earlierShim := buildEarlier(t, commit)
	c := testConfig(t)
	earlier := c
	earlier.ShimPath, earlier.Logger = earlierShim, nil
	in, err := json.Marshal(map[string]any{"Config": earlier, "Container": guest("a", "polite"), "Pods": pods})
	if err != nil {
		t.Fatal(err)
	}
	agent := exec.Command(program)
	agent.Stdin, agent.Stderr = bytes.NewReader(in), os.Stderr
	stdout, err := agent.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err := agent.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = agent.Wait() // killed
	if line != "started\n" {
		t.Fatalf("the earlier agent said %q, %v", line, err)
	}
	return c
}

// restartAfter takes over a pod of a release, and restarts its container with today's settings.
func restartAfter(t *testing.T, release string) {
	r := openRuntime(t, runEarlier(t, release, PodConfig{UID: "uid-1", Namespace: "default", Name: "web"}))
	guestSays(t, r, "a", succeeds, "ask", "write /x")
	if err := r.StopContainer(testContext(t), "uid-1", "a", 0); err != nil {
		t.Fatal(err)
	}
	c := guest("a")
	c.Attempt, c.User, c.StrictGroups = 1, "web", true
	c.Mounts = []Mount{{Type: "bind", Source: t.TempDir(), Target: "/v", Follows: true}}
	observe(t, r, c, map[string]string{"ids": "1000 1001 [1001]"})
}

// TestUpgrade takes over a pod of the last release.
//
//gate:ci
func TestUpgrade(t *testing.T) {
	restartAfter(t, "42360354")
}

// TestUpgradeFromOlderReleases takes over the pods of each release whose shims have an older generation than
// the last release's, and of the last version that had another way into containers.
// Those pods go on, and whatever enters them from now on comes by the new way.
//
//gate:release operations: it builds four earlier agents
func TestUpgradeFromOlderReleases(t *testing.T) {
	t.Run("released shims", upgradeReleasedShims)
	t.Run("late output", upgradeShimsThatDropLateOutput)
	t.Run("zombies", upgradeShimsWithoutReaper)
	for _, release := range []string{"7714094", "1904a6e", "0960cd4"} {
		t.Run("restart after "+release, func(t *testing.T) { restartAfter(t, release) })
	}
	c := runEarlier(t, beforeGenerations,
		PodConfig{UID: "uid-1", Namespace: "default", Name: "web", Hostname: "web-host"},
		PodConfig{UID: "uid-2", Namespace: "default", Name: "shared", SharePIDNamespace: true})
	r := openRuntime(t, c)
	before := map[string]int{}
	for _, p := range r.Pods(context.Background()) {
		if !p.Alive || len(p.Containers) != 1 || p.Containers[0].State != Running {
			t.Fatalf("%+v", p)
		}
		before[p.UID] = p.Containers[0].PID
	}
	if len(before) != 2 {
		t.Fatal("pods were lost: ", before)
	}
	for uid, pid := range before {
		if code, err := r.Exec(testContext(t), uid, "a", ExecConfig{Args: []string{"/guest", "exit", "4"}}); code != 4 || err != nil {
			t.Errorf("%s: exec: %d %v", uid, code, err)
		}
		if s, _ := find(r, uid, "a"); s.PID != pid || !alive(pid) {
			t.Errorf("%s: %+v, was process %d", uid, s, pid)
		}
	}
	l, err := r.pods["uid-1"].alive()
	if err != nil {
		t.Fatal(err)
	}
	seen := traceProcess(t, l.process.pid)
	if _, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: []string{"/guest", "exit", "0"}}); err != nil {
		t.Error(err)
	}

	// The next agent finds both shims of each pod again.
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	r = openRuntime(t, c)
	for uid := range before {
		if err := r.StopContainer(testContext(t), uid, "a", time.Minute); err != nil {
			t.Fatal(err)
		}
		next := guest("a", "id")
		next.Attempt = 1
		if err := r.StartContainer(testContext(t), uid, next); err != nil {
			t.Fatal(uid, err)
		}
		waitFor(t, r, "the next attempt ends", func() bool {
			s, _ := find(r, uid, "a")
			return s.Attempt == 1 && s.State == Exited && s.ExitCode == 0
		})
	}
	if got := readLog(t, r, "a", LogOptions{Previous: true}); got != "ready\nbye\n" {
		t.Errorf("log of the earlier attempt: %q", got)
	}
	if got := readLog(t, r, "a", LogOptions{}); !strings.Contains(got, "host=web-host") {
		t.Errorf("the next attempt: %q", got)
	}
	for uid := range before {
		if err := r.RemovePod(testContext(t), uid, 0); err != nil {
			t.Error(err)
		}
	}
	n := 0
	for e := range seen {
		if e.Path == "/guest" {
			n++
			if e.Threads != 1 || len(e.Files) != 4 || !restricted(e.Status) {
				t.Errorf("%+v", e)
			}
		}
	}
	if n != 2 {
		t.Errorf("%d processes came by the new way, want 2", n)
	}
}
