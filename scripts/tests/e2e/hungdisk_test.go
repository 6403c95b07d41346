package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// freezeScript keeps the file system of descriptor 3 frozen until its input ends, which the death of the
// test causes too. A process that waits for a frozen file system cannot be killed.
const freezeScript = `trap '' HUP INT TERM PIPE; fsfreeze -f /proc/self/fd/3 || exit; echo frozen; timeout 600 cat; fsfreeze -u /proc/self/fd/3`

// freezeDisk blocks all writes to a worker's data directory, which must be a loop mount.
func freezeDisk(t *testing.T, w *daemons.Host) (thaw func()) {
	t.Helper()
	const loopMajor = 7
	dir, err := os.Open(fmt.Sprintf("/proc/%d/root%s", w.PID(), w.Data()))
	noError(t, err)
	defer dir.Close()
	var own, parent unix.Stat_t
	noError(t, errors.Join(unix.Fstat(int(dir.Fd()), &own), unix.Stat(w.Dir, &parent)))
	if unix.Major(own.Dev) != loopMajor || own.Dev == parent.Dev {
		t.Fatalf("%s is not a loop mount of its own", w.Data())
	}
	cmd := exec.Command("sh", "-c", freezeScript)
	cmd.ExtraFiles, cmd.Stderr, cmd.SysProcAttr = []*os.File{dir}, os.Stderr, &syscall.SysProcAttr{Setsid: true}
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	noError(t, errors.Join(errIn, errOut))
	noError(t, cmd.Start())
	thaw = sync.OnceFunc(func() {
		if err := errors.Join(in.Close(), cmd.Wait()); err != nil {
			t.Errorf("thaw the disk of %s: %v", w.Name, err)
		}
	})
	t.Cleanup(thaw)
	_, err = bufio.NewReader(out).ReadString('\n')
	noError(t, err)
	return thaw
}

// TestHungDisk freezes the disk of the VIP's owner just before a deploy, and then that of the other node too.
//
//gate:release outages
func TestHungDisk(t *testing.T) {
	testenv.Program(t, "fsfreeze")
	testenv.Program(t, "mkfs.ext4")
	c := ownCluster(t, 2)
	p := c.sheepctl(t)
	for _, w := range c.workers {
		noError(t, w.Daemon.Kill())
		onWorker(t, w, "truncate -s 512M disk; mkfs.ext4 -q -d data disk; mount -o loop disk data; chmod 700 data")
		noError(t, w.Daemon.Start())
	}
	p.apply(t, manifest("web", 2)+"---\n"+manifest("deploy", 2))
	p.run(t, "patch", "service", "web", "-p", `{"spec":{"type":"LoadBalancer"}}`)
	p.run(t, "wait", "--for=condition=Available", "deployment", "--all", "--timeout=300s")
	p.run(t, "rollout", "status", "deployment/deploy", "--timeout=300s")
	p.run(t, "patch", "deployment", "deploy", "-p", `{"metadata":{"annotations":{"shepherd.io/auto-rollback":"true"}},`+
		`"spec":{"progressDeadlineSeconds":8,"strategy":{"rollingUpdate":{"maxSurge":2}}}}`)
	vip, holder := c.awaitHolder(t, "")
	hung, other := c.workers[0], c.workers[1]
	if holder == other.Name {
		hung, other = other, hung
	}
	names := strings.Fields(p.run(t, "get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].metadata.name}"))
	visitor := caller{c: c, from: c.desk}
	visitor.reaches(t, tcp, vip+":80", names...)
	awaitCondition := func(w *daemons.Host) {
		c.awaitOutput(t, p, "get node "+w.Name+` -o jsonpath={.status.conditions[?(@.type=="CannotStartPods")].message}`, "has not responded")
	}

	thaw, began := freezeDisk(t, hung), time.Now()
	since := func() time.Duration { return time.Since(began).Round(100 * time.Millisecond) }
	p.run(t, "patch", "deployment", "deploy", "-p", `{"spec":{"template":{"metadata":{"labels":{"version":"two"}}}}}`)
	awaitCondition(hung)
	t.Logf("the condition after %v", since())
	c.await(t, 30*time.Second, "the new version on "+other.Name, func(ctx context.Context) error {
		ready, err := c.readyByNode(ctx, "version=two")
		if err == nil && ready[other.Name] != 2 {
			err = fmt.Errorf("ready pods: %v", ready)
		}
		return err
	})
	t.Logf("the deploy is complete after %v", since())
	c.awaitOutput(t, p, "get events --field-selector=reason=TaintManagerEviction", "cannot start pods")

	thawOther := freezeDisk(t, other)
	began = time.Now()
	awaitCondition(other)
	t.Logf("the condition of an idle node after %v", since())
	visitor.reaches(t, tcp, vip+":80", names...)
	noError(t, c.nodesReady(t.Context(), 2))
	if now := c.service(t, "default", "web").Annotations[resource.AnnotationHolder]; now != holder {
		t.Errorf("the VIP has moved to %s", now)
	}
	p.run(t, "scale", "deployment/web", "--replicas=4")
	thaw()
	thawOther()
	began = time.Now()
	c.await(t, 20*time.Second, "the recovery", c.nodesInService)
	t.Logf("in service after %v", since())
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	for _, name := range names {
		if pod := c.pod(t, "default", name); pod.Status.ContainerStatuses[0].RestartCount > 0 {
			t.Errorf("pod %s was restarted", name)
		}
	}
	if events := p.run(t, "get", "events", "--field-selector=reason=RolledBack", "-o", "jsonpath={.items[*].message}"); events != "" {
		t.Error(events)
	}
}
