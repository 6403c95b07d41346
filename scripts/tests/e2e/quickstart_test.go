package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// freshMachine gives a machine its own system directories, and a checkout whose changes stay
// on it. The programs that are built already spare `make build` the linking.
const freshMachine = `mkdir lib layers checkout
mount -t tmpfs tmpfs layers
mkdir layers/upper layers/work
mount -t overlay overlay -o "lowerdir=$SOURCE,upperdir=$PWD/layers/upper,workdir=$PWD/layers/work" checkout
mkdir -p checkout/bin
cp "$BUILT"/she* checkout/bin
mount --bind lib /var/lib
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/log
[ ! -d ~/.kube ] || mount -t tmpfs tmpfs ~/.kube
`

// TestQuickStart runs the commands of the README's quick start as they stand there.
func TestQuickStart(t *testing.T) {
	testenv.Programs(t, "curl", "git")
	source, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	readme, err := os.ReadFile(filepath.Join(source, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(readme), "\n## Quick start\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1)
	cleanup := regexp.MustCompile("`(sudo [^`]* cleanup)`").FindStringSubmatch(section)
	if len(blocks) != 2 || cleanup == nil {
		t.Fatalf("want commands for two shells and one to clean up:\n%s", section)
	}
	c := loneMachine(t)
	shell := func(dir, script string) *background {
		// The test is root already. The cgroup tree is shared with the host, so it gets its own root.
		cmd := exec.Command("bash", "-ec", `sudo() { "$@"; }; unset KUBECONFIG MAKEFLAGS; `+script)
		cmd.Dir, cmd.SysProcAttr = filepath.Join(c.dir, dir), &syscall.SysProcAttr{Setpgid: true}
		cmd.Env = append(cmd.Environ(), "SOURCE="+source, "BUILT="+binDir, "SHEPHERD_CGROUP_ROOT=/"+c.name, "KUBECACHEDIR="+c.dir,
			"SHEPHERD_IMAGE_GC_HIGH_THRESHOLD=100", "no_proxy=*", "NO_PROXY=*")
		cmd.WaitDelay = time.Second // a killed shell leaves its children to the machine's end
		return (&clientProgram{machine: c.desk}).background(t, cmd, script)
	}
	finish := func(b *background) string {
		t.Helper()
		code := b.end(t)
		out, _ := b.output()
		if code != 0 {
			t.Fatalf("%s\nexit code %d:\n%s", b.name, code, out)
		}
		return out
	}
	finish(shell(".", freshMachine))
	daemon := shell("checkout", blocks[0][1])
	daemon.await(t, "node registered")
	out := finish(shell("checkout", blocks[1][1]))
	t.Log(out)
	// Only the server's response names a pod after the table of Services.
	if !regexp.MustCompile(`(?s)80:\d+/TCP.*web-\w+-\w+`).MatchString(out) {
		t.Error("no pod answered curl")
	}
	if err := syscall.Kill(-daemon.cmd.Process.Pid, syscall.SIGINT); err != nil { // Ctrl-C
		t.Fatal(err)
	}
	finish(daemon)
	finish(shell("checkout", cleanup[1]))
	finish(shell(".", "! grep shp /proc/net/dev"))
}

// loneMachine is a cluster of which only the desk exists.
func loneMachine(t *testing.T) *testCluster {
	t.Helper()
	needLab(t)
	c := &testCluster{name: fmt.Sprintf("%s%d-%s", prefix, os.Getpid(), strings.ReplaceAll(t.Name(), "/", "-"))}
	c.dir = filepath.Join(workDir, c.name)
	err := os.Mkdir(c.dir, 0o700)
	if err == nil {
		c.lab, err = machines.New()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.close(); err != nil {
			t.Error(err)
		}
	})
	if c.desk, err = c.lab.Add("desk", 1); err != nil {
		t.Fatal(err)
	}
	return c
}
