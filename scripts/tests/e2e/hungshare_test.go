package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// hangingFS reads requests, and keeps them waiting while gate is locked. No signal ends such a call.
// If the test dies, the kernel aborts the file system.
type hangingFS struct {
	fuse.RawFileSystem
	gate *sync.RWMutex
}

func (h hangingFS) pass() {
	h.gate.RLock()
	defer h.gate.RUnlock()
}

func (h hangingFS) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	h.pass()
	return h.RawFileSystem.GetAttr(cancel, in, out)
}

func (h hangingFS) Statx(<-chan struct{}, *fuse.StatxIn, *fuse.StatxOut) fuse.Status {
	return fuse.ENOSYS
}

func (h hangingFS) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	h.pass()
	return h.RawFileSystem.Lookup(cancel, in, name, out)
}

func (h hangingFS) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	h.pass()
	return h.RawFileSystem.OpenDir(cancel, in, out)
}

func (h hangingFS) StatFs(cancel <-chan struct{}, in *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	h.pass()
	return h.RawFileSystem.StatFs(cancel, in, out)
}

// mountShare shows the directory files at path, only on that machine.
func mountShare(t *testing.T, h *daemons.Host, files, path string, gate *sync.RWMutex) {
	t.Helper()
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	noError(t, err)
	defer device.Close()
	mount := exec.Command("mount", "-inc", "-t", "fuse", "-o", "fd=3,rootmode=40000,user_id=0,group_id=0,allow_other", "nas", path)
	mount.ExtraFiles = []*os.File{device}
	noError(t, h.Run(mount))
	fd, err := unix.FcntlInt(device.Fd(), unix.F_DUPFD_CLOEXEC, 3) // the server closes it when the machine ends
	noError(t, err)
	root, err := fs.NewLoopbackRoot(files)
	noError(t, err)
	server, err := fuse.NewServer(hangingFS{fs.NewNodeFS(root, &fs.Options{}), gate}, fmt.Sprint("/dev/fd/", fd), &fuse.MountOptions{})
	noError(t, err)
	go server.Serve()
}

func sharePod(name, path string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: %q, volumeMounts: [{name: nas, mountPath: /films}]}]
  volumes: [{name: nas, hostPath: {path: %q}}]
`, name, webRef, path)
}

// TestHungShare hangs a NAS that has a pod's hostPath and the backups, and then restarts the daemons, as an upgrade does.
//
//gate:release outages
func TestHungShare(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := ownCluster(t, 1)
	w, p := c.workers[0], c.sheepctl(t)
	files, nas, passphrase := filepath.Join(c.dir, "files"), filepath.Join(c.dir, "nas"), filepath.Join(c.dir, "passphrase")
	noError(t, errors.Join(os.MkdirAll(files+"/films", 0o755), os.Mkdir(files+"/backups", 0o700), os.Mkdir(nas, 0o755)))
	var gate sync.RWMutex
	for _, h := range c.hosts() {
		mountShare(t, h, files, nas, &gate)
	}
	p.apply(t, sharePod("player", nas+"/films")+"---\n"+manifest("web", 1))
	p.run(t, "wait", "--for=condition=Ready", "pod/player", "--timeout=300s")
	p.run(t, "backup", "passphrase", passphrase)
	p.run(t, "backup", "schedule", "--to", nas+"/backups", "--passphrase-file", passphrase)
	p.run(t, "backup", "now")

	gate.Lock()
	resume := sync.OnceFunc(gate.Unlock)
	t.Cleanup(resume)
	p.apply(t, sharePod("late", nas+"/films"))
	p.run(t, "label", "pod", "player", "refresh=now")
	for _, command := range []string{"backup now", "backup list", "backup verify", "backup volumes"} {
		began := time.Now()
		out, code := p.try(t, "", strings.Fields(command)...)
		t.Logf("%s has ended with %d after %v:\n%s", command, code, time.Since(began).Round(time.Second), out)
		if command == "backup now" && (code == 0 || !strings.Contains(out, nas)) {
			t.Errorf("%s does not fail with the path", command)
		}
	}
	for _, pod := range []string{"player", "late"} {
		c.awaitOutput(t, p, "get events --field-selector=reason=FailedMount,involvedObject.name="+pod, nas+"/films")
	}
	for _, h := range []*daemons.Host{w, c.leader(t), w} {
		began := time.Now()
		noError(t, h.Daemon.Signal(syscall.SIGTERM))
		code, err := h.Daemon.ExitCode(time.Minute)
		if err != nil || code != 0 {
			t.Fatalf("%s has not stopped cleanly: %d, %v", h.Name, code, err)
		}
		t.Logf("%s has stopped after %v", h.Name, time.Since(began).Round(time.Millisecond))
		noError(t, h.Daemon.Start())
		noError(t, c.serversHealthy())
		c.await(t, time.Minute, "the node", func(ctx context.Context) error { return c.nodesReady(ctx, 1) })
	}
	p.run(t, "rollout", "restart", "deployment/web")
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")

	resume()
	p.run(t, "wait", "--for=condition=Ready", "pod/late", "--timeout=300s")
	c.awaitOutput(t, p, "backup now", "")
	if status := c.pod(t, "default", "player").Status.ContainerStatuses[0]; status.RestartCount > 0 || status.State.Running == nil {
		t.Errorf("the share's pod has not kept running: %+v", status)
	}
}

// TestFrozenShare freezes a file system under two new pods. A thread that waits for it outlives the agent's exit.
//
//gate:release outages
func TestFrozenShare(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "mkfs.ext4")
	testenv.Program(t, "fsfreeze")
	testenv.Program(t, "nft")
	c := ownCluster(t, 1)
	w, p := c.workers[0], c.sheepctl(t)
	disk, nas := filepath.Join(c.dir, "disk"), filepath.Join(c.dir, "nas")
	noError(t, errors.Join(os.Mkdir(nas, 0o755), exec.Command("mkfs.ext4", "-q", disk, "16M").Run()))
	noError(t, w.Run(exec.Command("mount", "-o", "loop", disk, nas)))
	noError(t, w.Run(exec.Command("fsfreeze", "-f", nas)))
	thaw := sync.OnceFunc(func() { noError(t, w.Run(exec.Command("fsfreeze", "-u", nas))) })
	t.Cleanup(thaw)
	p.apply(t, sharePod("new", nas+"/new")+strings.Replace(sharePod("sub", nas), "mountPath:", "subPath: sub, mountPath:", 1))
	for _, pod := range []string{"new", "sub"} {
		c.awaitOutput(t, p, "get events --field-selector=reason=FailedMount,involvedObject.name="+pod, nas)
	}

	// The process cannot end yet. The next agent must be able to write the packet filter all the same.
	noError(t, w.Daemon.Signal(syscall.SIGTERM))
	testenv.Until(t, "the agent has given up its table", func() bool {
		return w.Run(exec.Command("nft", "add", "chain", "ip", "shepherd", "foreign")) == nil
	})
	thaw()
	_, err := w.Daemon.ExitCode(time.Minute)
	noError(t, errors.Join(err, w.Daemon.Start()))
	p.run(t, "wait", "--for=condition=Ready", "pod/new", "pod/sub", "--timeout=300s")
}
