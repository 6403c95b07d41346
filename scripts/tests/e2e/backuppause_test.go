package e2e

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// pausedPod fails both probes if it is silent for 6 s.
var pausedPod = `apiVersion: v1
kind: Pod
metadata: {name: web, annotations: {shepherd.io/backup-pause-limit: 9s}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    image: ` + webRef + `
    args: [-write, /data/log]
    startupProbe: {httpGet: {port: 8080}, periodSeconds: 1, failureThreshold: 300}
    livenessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 2}
    readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 2}
    volumeMounts: [{name: log, mountPath: /data}]
  volumes: [{name: log, persistentVolumeClaim: {claimName: log}}]
---
`

// holdOpens lets each open of a file wait until onOpen has returned, as a slow disk would.
func holdOpens(t *testing.T, path string, onOpen func()) (stop func()) {
	fd, err := unix.FanotifyInit(unix.FAN_CLASS_CONTENT|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY|unix.O_CLOEXEC)
	if err == nil {
		err = unix.FanotifyMark(fd, unix.FAN_MARK_ADD, unix.FAN_OPEN_PERM, unix.AT_FDCWD, path)
	}
	if err != nil {
		t.Fatalf("fanotify: %v", err)
	}
	events := os.NewFile(uintptr(fd), "fanotify")
	var reader sync.WaitGroup
	reader.Go(func() {
		var event unix.FanotifyEventMetadata
		for binary.Read(events, binary.NativeEndian, &event) == nil {
			onOpen()
			_ = binary.Write(events, binary.NativeEndian, unix.FanotifyResponse{Fd: event.Fd, Response: unix.FAN_ALLOW}) // the process may be dead
			unix.Close(int(event.Fd))
		}
	})
	stop = sync.OnceFunc(func() { events.Close(); reader.Wait() })
	t.Cleanup(stop)
	return stop
}

// TestBackupPause: a pause that reaches its limit, or whose agent is killed, harms no pod and saves
// nothing wrong. A dump command runs in its container.
//
//gate:release data
func TestBackupPause(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := ownCluster(t, 1)
	w, target, pass := c.workers[0], filepath.Join(c.dir, "target"), filepath.Join(c.dir, "pass")
	p := space(t, c, "shop", strings.Replace(dataClaim, "name: data", "name: log", 1)+pausedPod+dataClaim+claimPod("db"))
	p.run(t, "exec", "db", "--", "/tools", "write", "/data/file", "rows")
	p.run(t, "annotate", "pod", "db", `shepherd.io/backup-command=["/tools", "show", "/data/file"]`)
	logs, err := filepath.Glob(filepath.Join(w.Data(), "local-volumes", "*", "log"))
	if err := errors.Join(err, os.Mkdir(target, 0o700)); err != nil || len(logs) != 1 {
		t.Fatalf("logs: %v, %v", logs, err)
	}
	readySince := func() string {
		status := c.pod(t, "shop", "web").Status
		for _, condition := range status.Conditions {
			if condition.Type == corev1.PodReady {
				return fmt.Sprint(condition.Status, condition.LastTransitionTime, " restarts ", status.ContainerStatuses[0].RestartCount)
			}
		}
		return "unknown"
	}
	before := readySince()
	frozen := func() bool {
		n, _, err := frozenProcesses(w)
		return err == nil && n > 0
	}
	awaitThaw := func() {
		err := testenv.Poll(time.Minute, func(context.Context) error {
			if frozen() {
				return errors.New("the pod stays frozen")
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}

	stop := holdOpens(t, logs[0], awaitThaw)
	p.run(t, "backup", "passphrase", pass)
	out, code := p.try(t, "", "backup", "schedule", "--volumes", "--to", target, "--passphrase-file", pass)
	t.Log(out)
	for _, want := range []string{"saved claim shop/data", "no backup was saved of claim shop/log", "pause limit of 9s", "shepherd.io/backup-pause-limit"} {
		if code != 1 || !strings.Contains(out, want) {
			t.Fatalf("exit code %d, want 1 and %q", code, want)
		}
	}
	stop()

	restart := sync.OnceFunc(func() {
		if err := w.Daemon.Kill(); err != nil {
			t.Error(err)
		}
		awaitThaw()
		if err := w.Daemon.Start(); err != nil {
			t.Error(err)
		}
	})
	killed := false
	stop = holdOpens(t, logs[0], func() {
		if frozen() {
			restart()
			killed = true
		}
	})
	out = p.run(t, "backup", "now")
	t.Log(out)
	stop()
	if !killed || !strings.Contains(out, "saved claim shop/log") {
		t.Errorf("the agent was killed: %v; want that, and a backup", killed)
	}
	if after := readySince(); after != before {
		t.Errorf("the pod was ready: %s, and now is: %s", before, after)
	}

	p.run(t, "backup", "restore-volume", "data", "--into", "dumped")
	volume := p.run(t, "get", "pvc", "dumped", "-o", "jsonpath={.spec.volumeName}")
	if text, err := os.ReadFile(filepath.Join(w.Data(), "local-volumes", volume, "dump")); string(text) != "rows" {
		t.Errorf("the dump has %q, %v; want rows", text, err)
	}
}
