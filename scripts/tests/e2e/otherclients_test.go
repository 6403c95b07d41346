package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const shellPod = `apiVersion: v1
kind: Pod
metadata: {name: shell}
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: e2e/shell:1
    env: [{name: PATH, value: /}]
    args: [-c, "echo it begins; exec cat"]
    stdin: true
`

// TestJavaScript uses the API with Kubernetes' own library for that language.
//
//gate:optional its client cannot be fetched everywhere
func TestJavaScript(t *testing.T) {
	testenv.Program(t, "node")
	modules := testenv.Fetched(t, "javascript/node_modules")
	c := sharedCluster(t)
	p := startTools(t, c)
	program, err := filepath.Abs("testdata/javascript/main.cjs")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("node", program, p.kubeconfig, "tools")
	cmd.Env = []string{"NODE_PATH=" + modules, "PATH=" + os.Getenv("PATH")}
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	err = p.machine.Run(cmd)
	for _, want := range []string{`applied {"a":"2"} MODIFIED`, "exec Success out", "exec Failure out"} {
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%v, without %q:\n%s", err, want, out.String())
		}
	}
}

// TestPython runs commands with Kubernetes' own library for that language, and with kr8s.
//
//gate:optional its client cannot be fetched everywhere
func TestPython(t *testing.T) {
	python := testenv.Fetched(t, "forge/python/bin/python")
	p := startTools(t, sharedCluster(t))
	program, err := filepath.Abs("testdata/python/main.py")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(python, program, p.kubeconfig, "tools")
	cmd.Env = []string{"PYTHONUNBUFFERED=1"}
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	err = p.machine.Run(cmd)
	for _, want := range []string{"official: out\n", "kr8s: bytes 1000000\n", "kr8s: after a keep-alive 0\n"} {
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%v, without %q:\n%s", err, want, out.String())
		}
	}
}

// TestK9s looks at a pod as people do in a terminal: in the list, with a shell in it, its log.
//
//gate:optional its client cannot be fetched everywhere
func TestK9s(t *testing.T) {
	testenv.Program(t, "script")
	k9s, busybox := testenv.Fetched(t, "k9s"), testenv.Fetched(t, "machine/bin/busybox")
	c := sharedCluster(t)
	p := c.kubectl(t)
	shell := filepath.Join(t.TempDir(), "sh")
	if err := os.Symlink(busybox, shell); err != nil {
		t.Fatal(err)
	}
	image, err := pack(shell, "e2e/shell:1")
	if err != nil {
		t.Fatal(err)
	}
	if err := importImage(c.workers[0], image); err != nil {
		t.Fatal(err)
	}
	p.afterwards(t, "delete", "pod", "shell", "--timeout=300s")
	if out, code := p.try(t, shellPod, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/shell", "--timeout=300s")

	cmd := exec.Command("script", "-qc", fmt.Sprintf("stty rows 40 cols 160; exec %s --kubeconfig %s --logoless -c pods", k9s, p.kubeconfig), "/dev/null")
	cmd.Env = []string{"HOME=" + p.home, "PATH=" + filepath.Dir(k9s) + ":" + os.Getenv("PATH"), "TERM=xterm", "SHELL=/bin/sh"}
	keys, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	screen := p.background(t, cmd, "k9s")
	for _, step := range []struct{ keys, shows string }{
		{"", "1/1"}, {"s", "built-in shell"}, {"echo $((6*7))7\r", "427"}, {"exit\r", "1/1"}, {"l", "it begins"},
	} {
		screen.forget()
		if _, err := io.WriteString(keys, step.keys); err != nil {
			t.Fatal(err)
		}
		screen.await(t, step.shows)
	}
}
