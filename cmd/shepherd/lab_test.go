package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// testLab is a network of machines, with a desk from which the test sends its requests.
type testLab struct {
	*machines.Lab
	t    *testing.T
	desk *machines.Machine
	last byte // the number of the newest machine
}

func newLab(t *testing.T) *testLab {
	t.Helper()
	testenv.Root(t)
	lab, err := machines.New()
	check(t, err)
	t.Cleanup(func() { check(t, lab.Close()) })
	l := &testLab{Lab: lab, t: t}
	l.desk = l.machine("desk")
	return l
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (l *testLab) machine(name string) *machines.Machine {
	l.t.Helper()
	l.last++
	m, err := l.Add(name, l.last)
	check(l.t, err)
	return m
}

// server is newServer on a machine of its own.
func (l *testLab) server(name string) *testServer {
	m := l.machine(name)
	return &testServer{name: name, dir: filepath.Join(l.t.TempDir(), name), address: m.IP + ":9876", machine: m, desk: l.desk}
}

// testAgent is an agent, or a standalone server, on a machine of its own.
type testAgent struct {
	*process
	machine *machines.Machine
	dir     string   // its data directory
	args    []string // of every run, and of the cleanup
}

// agent prepares a node. Its pods and cgroups are removed when the test ends.
func (l *testLab) agent(name string) *testAgent {
	t := l.t
	t.Helper()
	dir := t.TempDir()
	a := &testAgent{machine: l.machine(name), dir: filepath.Join(dir, "data")}
	a.args = []string{
		"--data-dir", a.dir, "--run-dir", filepath.Join(dir, "run"), "--node-name", name,
		"--shim", buildProgram(t, "../shepherd-shim"), "--dns", buildProgram(t, "../shepherd-dns"),
		"--cgroup-root", "/shepherd-test-" + name + "-" + strconv.Itoa(os.Getpid()),
		"--pod-log-dir", filepath.Join(dir, "pod-logs"), "--kubelet-dir", filepath.Join(dir, "kubelet"),
	}
	return a
}

func (a *testAgent) run(t *testing.T, args ...string) *testAgent {
	t.Helper()
	if a.process == nil {
		log := filepath.Join(t.TempDir(), "cleanup")
		t.Cleanup(func() { // after each run was killed
			self, err := os.Executable()
			cmd := exec.Command(self, append([]string{"cleanup"}, a.args...)...)
			out, createErr := os.Create(log)
			check(t, errors.Join(err, createErr))
			defer out.Close()
			cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), asDaemon+"=1"), out, out
			if err := a.machine.Run(cmd); err != nil {
				t.Errorf("cleanup: %v\n%s", err, output(log))
			}
		})
	}
	a.process = startOn(t, a.machine, nil, append(args, a.args...)...)
	return a
}

// certificate returns the agent's key and certificate as they are on its disk now.
func (a *testAgent) certificate() (*pki.Source, error) {
	dir := filepath.Join(a.dir, agentDir)
	if _, err := os.Stat(filepath.Join(dir, "agent.crt")); err != nil { // OpenSource would create a key
		return nil, err
	}
	return pki.OpenSource(dir, "agent")
}

func (p *process) awaitLog(text string) {
	p.t.Helper()
	eventually(p.t, 20*time.Second, text, func() error {
		if !strings.Contains(p.out.String(), text) {
			return errors.New("not in the log")
		}
		return nil
	})
}
