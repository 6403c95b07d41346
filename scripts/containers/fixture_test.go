package containers

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var built = flag.String("built", "", "a directory with shepherd-shim, runc and busybox, for a machine without Go and apt")

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return data
}

// fetched returns a file of scripts/setup, or its copy in a virtual machine.
func fetched(t *testing.T, path string) string {
	t.Helper()
	if *built != "" {
		return filepath.Join(*built, filepath.Base(path))
	}
	return testenv.Fetched(t, path)
}

func uniqueName() string { return "shepherd-containers-" + strings.ToLower(rand.Text()[:8]) }

// node is a real runtime that runs each container in a pod of its own.
type node struct{ *runtime.Runtime }

func newNode(t *testing.T) node {
	t.Helper()
	testenv.Root(t)
	testenv.Long(t)
	dir, c := t.TempDir(), runtime.DefaultConfig()
	c.RunDir, c.DataDir, c.CgroupRoot, c.ShimPath = dir+"/run", dir+"/data", uniqueName(), filepath.Join(*built, "shepherd-shim")
	if *built == "" {
		c.ShimPath = dir + "/shepherd-shim"
		build := exec.Command("go", "build", "-ldflags=-s -w", "-o", c.ShimPath, "../../cmd/shepherd-shim")
		build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOFLAGS=-trimpath")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build the shim: %v\n%s", err, out)
		}
	}
	r, err := runtime.New(c)
	check(t, err)
	t.Cleanup(func() { check(t, r.Cleanup(context.Background()), r.Close()) })
	return node{r}
}

// start starts a container. Its pod has the same name.
func (n node) start(t *testing.T, c runtime.ContainerConfig) {
	t.Helper()
	check(t, n.CreatePod(t.Context(), runtime.PodConfig{UID: c.Name, Namespace: "default", Name: c.Name, Hostname: "pod"}))
	check(t, n.StartContainer(t.Context(), c.Name, c))
}

// output waits for a container's exit, and returns its log.
func (n node) output(t *testing.T, name string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	log, err := n.Logs(ctx, name, name, runtime.LogOptions{Follow: true})
	check(t, err)
	defer log.Close()
	out, err := io.ReadAll(log)
	if err != nil {
		t.Fatalf("%v, after:\n%s", err, out)
	}
	return string(out)
}
