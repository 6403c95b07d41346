package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

const databaseSet = `---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: %[1]s}
spec:
  serviceName: %[1]s
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}, annotations: {%[2]s}}
    spec:
      nodeSelector: {rack: a}
      terminationGracePeriodSeconds: 1
      securityContext: {fsGroup: 2000}
      containers:
      - name: db
        image: ` + toolsRef + `
        args: [database, /data/log, /client/acks]
        volumeMounts: [{name: data, mountPath: /data}, {name: client, mountPath: /client}]
      volumes: [{name: data, %[3]s}, {name: client, hostPath: {path: %[4]s}}]
`

const fenceAnnotation = "shepherd.io/fence-after: 5s"

// database is a StatefulSet of one pod that runs the database of testdata/tools.
type database struct {
	c    *csiCluster
	pod  string
	acks string // path of the acknowledged records
}

// startDatabase puts the data on a CSI volume, or in a directory that all workers share. edits are
// pairs of old and new text for the workload's manifest.
func (c *csiCluster) startDatabase(t testing.TB, name, annotations string, onCSI bool, edits ...string) *database {
	t.Helper()
	dir, err := os.MkdirTemp(c.dir, name)
	noError(t, errors.Join(err, os.Chmod(dir, 0o777)))
	claim, source := "", "hostPath: {path: "+dir+"}"
	if onCSI {
		claim, source = csiClaim(name, ""), "persistentVolumeClaim: {claimName: "+name+"}"
	}
	c.user.apply(t, claim+strings.NewReplacer(edits...).Replace(fmt.Sprintf(databaseSet, name, annotations, source, dir)))
	d := &database{c: c, pod: name + "-0", acks: filepath.Join(dir, "acks")}
	d.awaitRun(t, time.Time{})
	return d
}

// awaitRun waits for a run that started after since, and returns the time until its first write was
// acknowledged. The time in its second record is the upper bound of that.
func (d *database) awaitRun(t testing.TB, since time.Time) (took time.Duration) {
	t.Helper()
	d.c.eventually(t, d.pod+" writes", func(context.Context) error {
		acks, err := os.ReadFile(d.acks)
		var previous, run, at int64
		for line := range strings.Lines(string(acks)) {
			if _, err := fmt.Sscanf(line, "%d %d\n", &run, &at); err != nil || !strings.HasSuffix(line, "\n") {
				return fmt.Errorf("it reports %q", line)
			}
			if run == previous && time.Unix(0, run).After(since) {
				took = time.Unix(0, at).Sub(since)
				return nil
			}
			previous = run
		}
		return errors.Join(errors.New("no new run has written"), err)
	})
	return took
}

// verify requires every acknowledged record on the volume, in order.
func (d *database) verify(t testing.TB) {
	t.Helper()
	acks, err := os.ReadFile(d.acks)
	noError(t, err)
	log := d.c.tool(t, d.pod, "show", "/data/log")
	for record := range strings.Lines(string(acks)) {
		var found bool
		if _, log, found = strings.Cut(log, record); !found {
			t.Fatalf("%s has acknowledged %q, which is not on its volume", d.pod, record)
		}
	}
}

// stopped fails while a process of the database holds its lock.
func (d *database) stopped() error {
	f, err := os.Open(d.acks)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); err != nil {
		return fmt.Errorf("%s is still running: %w", d.pod, err)
	}
	return syscall.Flock(int(f.Fd()), syscall.LOCK_UN)
}

// awaitHealed waits until a worker that was lost is ready, and has let go of its volumes.
func (c *csiCluster) awaitHealed(t testing.TB, w *daemons.Host) {
	t.Helper()
	c.restore(t)
	c.eventually(t, w.Name+" has no volumes", func(ctx context.Context) error { return c.volumesOn(ctx, w) })
	c.awaitDrivers(t)
	c.cloud.AllowForcedDetach(w.Name, false)
}

// testReboot: a restart of the agent does not disturb volumes. After a power cut, the worker sets
// up those of the pods that stay, and releases that of a pod that was deleted meanwhile.
func (c *csiCluster) testReboot(t *testing.T) {
	w := c.workers[0]
	c.user.run(t, "cordon", "w2")
	db := c.startDatabase(t, "db", "", true)
	c.user.run(t, "patch", "pod", db.pod, "--type=json", "-p", // no eviction, however slow the boot is
		`[{"op":"remove","path":"/spec/tolerations/0/tolerationSeconds"},{"op":"remove","path":"/spec/tolerations/1/tolerationSeconds"}]`)
	c.user.run(t, "uncordon", "w2")
	c.user.apply(t, csiClaim("data", "volumeMode: Block")+blockPod("block", "w1")+inlinePod("inline", "loop.csi.test"))
	c.tool(t, "block", "write", "/dev/data", "kept")
	c.tool(t, "inline", "write", "/data/file", "kept")

	noError(t, w.Daemon.Kill())
	c.restore(t)
	c.user.apply(t, csiClaim("other", "")+csiPod("deleted", "w1", "other"))
	c.awaitRunning(t, "deleted")
	c.wantInPod(t, "inline", "kept", "show", "/data/file")
	if n := c.pod(t, "default", db.pod).Status.ContainerStatuses[0].RestartCount; n > 0 || db.stopped() == nil {
		t.Errorf("the agent's restart has stopped the database; it has %d restarts", n)
	}

	noError(t, c.powerOff(w))
	off := time.Now()
	c.user.run(t, "delete", "pod", "deleted", "--force")
	noError(t, powerOn(w))
	t.Logf("writes again after %v", db.awaitRun(t, off))
	db.verify(t)
	c.wantInPod(t, "block", `16 MiB, device with "kept"`, "volume", "/dev/data")
	c.wantInPod(t, "inline", "green", "show", "/data/color")
}

// fence takes the database's worker away, and holds the driver just before the detach.
func (d *database) fence(t *testing.T, take func(*daemons.Host) error) (w *daemons.Host, resume func(cloud.Fault)) {
	t.Helper()
	w = d.c.workerOf(t, d.pod)
	d.c.cloud.AllowForcedDetach(w.Name, true)
	await, resume := d.c.hold(t, cloud.Detach, false)
	noError(t, take(w))
	await()
	noError(t, d.stopped()) // the detach would hide a writer that fencing has missed
	return w, resume
}

// testFenced moves a database back and forth, so a lost worker takes it back after it has healed.
func (c *csiCluster) testFenced(t *testing.T) {
	db := c.startDatabase(t, "db", fenceAnnotation, true)
	losses := []func(*testing.T){db.cutPower, db.returnWithStaleMount}
	if *allCSIFaults {
		losses = append(losses, db.freezeAgent, db.returnDuringDetach)
	}
	for _, lose := range losses {
		lose(t)
		db.verify(t)
	}
}

func (d *database) cutPower(t *testing.T) {
	w, resume := d.fence(t, d.c.powerOff)
	fenced := time.Now()
	noError(t, d.c.leader(t).Daemon.Kill()) // the next leader completes the move
	resume(cloud.None)
	d.awaitRun(t, fenced)
	noError(t, powerOn(w))
	d.c.awaitHealed(t, w)
}

func (d *database) freezeAgent(t *testing.T) {
	w, resume := d.fence(t, func(w *daemons.Host) error { return w.Daemon.Signal(syscall.SIGSTOP) })
	fenced := time.Now()
	resume(cloud.None)
	d.awaitRun(t, fenced)
	noError(t, w.Daemon.Signal(syscall.SIGCONT))
	d.c.awaitHealed(t, w)
}

// returnWithStaleMount: a partitioned worker cannot unstage, and then gets the database back. It
// must not use its old mount, which knows nothing of the other worker's writes.
func (d *database) returnWithStaleMount(t *testing.T) {
	c, w := d.c, d.c.workerOf(t, d.pod)
	c.cloud.AllowForcedDetach(w.Name, true)
	var early atomic.Bool
	c.cloud.Intercept(func(call cloud.Call) cloud.Fault {
		switch {
		case call.Method == cloud.Unstage && call.Node == w.Name:
			return cloud.Fail
		case call.Method == cloud.Detach && d.stopped() != nil:
			early.Store(true)
		}
		return cloud.None
	})
	noError(t, w.Unplug())
	d.awaitRun(t, time.Now())
	noError(t, w.Plug())
	c.restore(t)
	other, drained := c.workerOf(t, d.pod), time.Now()
	c.user.run(t, "drain", other.Name, "--ignore-daemonsets", "--timeout=100s")
	c.awaitWarning(t, d.pod, string(cloud.Unstage))
	c.cloud.Intercept(nil)
	d.awaitRun(t, drained)
	c.cloud.AllowForcedDetach(w.Name, false)
	c.user.run(t, "uncordon", other.Name)
	if early.Load() {
		t.Error("the volume was detached from a running database")
	}
}

// returnDuringDetach: the lost worker gets the replacement pod while the forced detach is in flight.
func (d *database) returnDuringDetach(t *testing.T) {
	c := d.c
	c.user.run(t, "cordon", "w1", "w2")
	w, resume := d.fence(t, (*daemons.Host).Unplug)
	fenced := time.Now()
	noError(t, w.Plug())
	c.user.run(t, "uncordon", w.Name)
	c.awaitWarning(t, d.pod, "not attached")
	c.cloud.AllowForcedDetach(w.Name, false)
	resume(cloud.None)
	d.awaitRun(t, fenced)
	c.user.run(t, "uncordon", "w1", "w2")
}

// testUnfenced: without fencing, a volume leaves a lost worker only after the out-of-service taint.
// Force deleting its pod, which still writes, is not enough. A fenced database beside it shows when
// the controllers have acted on the loss.
func (c *csiCluster) testUnfenced(t *testing.T) {
	w := c.workers[0]
	c.user.run(t, "cordon", "w2")
	db, fenced := c.startDatabase(t, "db", `shepherd.io/rebalance: "true"`, true), c.startDatabase(t, "fenced", fenceAnnotation, true)
	c.user.run(t, "uncordon", "w2")
	c.cloud.AllowForcedDetach(w.Name, true)
	noError(t, w.Unplug())
	lost := time.Now()
	c.user.run(t, "cordon", w.Name)
	c.user.run(t, "delete", "pod", db.pod, "--force", "--wait=false")
	fenced.awaitRun(t, lost)
	c.eventually(t, "the worker unstages the fenced volume without a server", func(context.Context) error {
		if mounts := fmt.Sprint(volumeMountsOn(w)); strings.Count(mounts, "/globalmount ") != 1 {
			return errors.New(mounts)
		}
		return nil
	})
	c.awaitWarning(t, db.pod, "Multi-Attach")
	attachments, err := c.client.StorageV1().VolumeAttachments().List(t.Context(), metav1.ListOptions{})
	noError(t, err)
	var nodes []string
	for _, a := range attachments.Items {
		if a.DeletionTimestamp == nil {
			nodes = append(nodes, a.Spec.NodeName)
		}
	}
	slices.Sort(nodes)
	if !slices.Equal(nodes, []string{"w1", "w2"}) || db.stopped() == nil {
		t.Fatalf("the unfenced database has lost its volume; attachments are on %v", nodes)
	}

	noError(t, c.powerOff(w))
	c.user.run(t, "taint", "node", w.Name, "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	db.awaitRun(t, lost)
	noError(t, powerOn(w))
	c.user.run(t, "taint", "node", w.Name, "node.kubernetes.io/out-of-service-")
	c.user.run(t, "uncordon", w.Name)
	c.awaitHealed(t, w)
	db.verify(t)
	fenced.verify(t)
}

// BenchmarkVolumeFailover cuts the power of a worker with two fenced databases, and times each until
// it writes again. One needs its CSI volume moved; the other's directory is on every worker.
func BenchmarkVolumeFailover(b *testing.B) {
	const target = 5 * time.Second
	c := newCSICluster(b, usualConfig)
	var alone, moved, extra []time.Duration
	c.checked(b, func() {
		c.user.run(b, "cordon", "w2")
		plain, db := c.startDatabase(b, "plain", fenceAnnotation, false), c.startDatabase(b, "db", fenceAnnotation, true)
		c.user.run(b, "uncordon", "w2")
		for b.Loop() {
			w, lost := c.workerOf(b, db.pod), time.Now()
			noError(b, c.powerOff(w))
			without, with := plain.awaitRun(b, lost), db.awaitRun(b, lost)
			b.Logf("%s lost: fencing alone %.2f s, with the volume %.2f s", w.Name, without.Seconds(), with.Seconds())
			alone, moved, extra = append(alone, without), append(moved, with), append(extra, with-without)
			noError(b, powerOn(w))
			c.awaitHealed(b, w)
			plain.verify(b)
			db.verify(b)
		}
	})
	for name, samples := range map[string][]time.Duration{"fencing": alone, "volume": moved, "extra": extra} {
		slices.Sort(samples)
		b.ReportMetric(samples[len(samples)/2].Seconds(), name+"-p50-s")
		b.ReportMetric(slices.Max(samples).Seconds(), name+"-max-s")
	}
	if worst := slices.Max(extra); worst > target {
		b.Errorf("moving the volume took %v more than fencing alone; the target is %v", worst, target)
	}
}
