package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// singleWriters run the database of testdata/tools, which reports a second writer. The directories of claim and
// cron stand for storage that all machines share, so their annotation says that no node has that data.
const singleWriters = `apiVersion: v1
kind: PersistentVolume
metadata: {name: shared}
spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOncePod], storageClassName: shared, hostPath: {path: DIR/claim}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {accessModes: [ReadWriteOncePod], storageClassName: shared, resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: claim}
spec:
  selector: {matchLabels: {app: claim}}
  template:
    metadata: {labels: {app: claim}, annotations: SHARED}
    spec: {WRITER, volumes: [{name: data, persistentVolumeClaim: {claimName: shared}}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: cron}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  suspend: true
  jobTemplate:
    spec:
      template:
        metadata: {labels: {app: cron}, annotations: SHARED}
        spec: {WRITER, restartPolicy: Never, volumes: [{name: data, hostPath: {path: DIR/cron}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: hostpath}
spec:
  selector: {matchLabels: {app: hostpath}}
  template:
    metadata: {labels: {app: hostpath}}
    spec: {WRITER, volumes: [{name: data, hostPath: {path: DIR/hostpath}}]}
`

// writersLab has the singleWriters on w1, beside an empty w2.
type writersLab struct {
	*testCluster
	p *clientProgram
}

var writerApps = []string{"claim", "cron", "hostpath"}

// TestSingleWritersWaitForTheirNode takes a worker away for longer than the eviction takes, in three ways.
//
//gate:release data
func TestSingleWritersWaitForTheirNode(t *testing.T) {
	c := newCluster(t, 2, steadyConfig)
	l, w1, w2 := writersLab{c, c.sheepctl(t)}, c.workers[0], c.workers[1]
	for _, app := range writerApps {
		dir := filepath.Join(c.dir, app)
		noError(t, errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o777))) // the program is not root
	}
	l.p.run(t, "cordon", "w2")
	l.p.apply(t, strings.NewReplacer("DIR", c.dir, "SHARED", `{cluster-autoscaler.kubernetes.io/safe-to-evict: "true"}`,
		"WRITER", "terminationGracePeriodSeconds: 1, containers: [{name: db, image: "+toolsRef+
			", args: [database, /data/log, /data/acks], volumeMounts: [{name: data, mountPath: /data}]}]").Replace(singleWriters))
	// Forbid does not hold back a Job that is created by hand, so the schedule begins only after that one.
	l.p.run(t, "create", "job", "first", "--from=cronjob/cron")
	l.p.run(t, "patch", "cronjob", "cron", "--type=merge", "-p", `{"spec":{"suspend":false}}`)
	original := l.awaitWriters(t, "w1")["hostpath"]
	l.p.run(t, "uncordon", "w2")
	for _, cost := range []string{"If machine w1 is lost", "its pod waits for the machine", "allows a single writer", "forbids concurrent runs"} {
		c.await(t, time.Minute, "doctor says: "+cost, func(context.Context) error {
			if out, _ := l.p.try(t, "", "doctor"); !strings.Contains(out, cost) { // other checks may fail
				return errors.New(out)
			}
			return nil
		})
	}

	// A cut cable: the pods write on.
	noError(t, w1.Unplug())
	l.awaitWaiting(t, "w1", writerApps)
	l.p.run(t, "cordon", "w2") // for the next outage
	noError(t, w1.Plug())
	if now := l.awaitWriters(t, "w1")["hostpath"]; now != original {
		t.Fatalf("after the partition, the pod with the hostPath is %s, and was %s", now, original)
	}
	l.p.run(t, "uncordon", "w2")

	// A dead machine, which the operator releases.
	noError(t, w1.PowerOff())
	release := l.awaitWaiting(t, "w1", writerApps)
	l.p.run(t, strings.Fields(release)...)
	original = l.awaitWriters(t, "w2")["hostpath"]
	noError(t, powerOn(w1))
	l.p.run(t, "taint", "node", "w1", corev1.TaintNodeOutOfService+"-")

	// An orderly but slow reboot. The shutdown ends the Job's pod, so that one need not wait.
	l.await(t, time.Minute, "both nodes", func(ctx context.Context) error { return l.nodesReady(ctx, 2) })
	noError(t, w2.Daemon.Signal(syscall.SIGPWR))
	<-w2.Daemon.Done()
	noError(t, w2.PowerOff())
	l.awaitWaiting(t, "w2", []string{"claim", "hostpath"})
	noError(t, powerOn(w2))
	if now := l.awaitWriter(t, "hostpath", "w2"); now != original {
		t.Errorf("after the reboot, the pod with the hostPath is %s, and was %s", now, original)
	}
}

// scheduled returns the pods of an application that have a node, and have not finished.
func (l writersLab) scheduled(ctx context.Context, app string) (pods []corev1.Pod, err error) {
	list, err := l.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + app})
	if err != nil {
		return nil, err
	}
	for _, pod := range list.Items {
		if pod.Spec.NodeName != "" && !wire.PodFinished(&pod) {
			pods = append(pods, pod)
		}
	}
	return pods, nil
}

// awaitWriters returns the pod of each application.
func (l writersLab) awaitWriters(t *testing.T, node string) map[string]string {
	t.Helper()
	names := map[string]string{}
	for _, app := range writerApps {
		names[app] = l.awaitWriter(t, app, node)
	}
	return names
}

// awaitWriter waits until an application writes from one pod on the node, and returns that pod's name.
// The application must never have had two writers.
func (l writersLab) awaitWriter(t *testing.T, app, node string) (name string) {
	t.Helper()
	size := -1
	l.await(t, 2*time.Minute, app+" writes on "+node, func(ctx context.Context) error {
		acks, err := os.ReadFile(filepath.Join(l.dir, app, "acks"))
		if strings.Contains(string(acks), "second writer") {
			t.Errorf("%s has had two writers", app)
			return nil
		}
		pods, listErr := l.scheduled(ctx, app)
		if err := errors.Join(err, listErr); err != nil {
			return err
		}
		if len(pods) != 1 || pods[0].Spec.NodeName != node || !resource.Healthy(&pods[0]) {
			return fmt.Errorf("it has %d pods, and not one that is Ready there", len(pods))
		}
		grows := size >= 0 && len(acks) > size
		name, size = pods[0].Name, len(acks)
		if !grows {
			return errors.New("its log does not grow")
		}
		return nil
	})
	return name
}

// awaitWaiting waits for the eviction, after which each pod must still be the only one of its application.
// It returns the arguments of the command with which the pods' events say to release them.
func (l writersLab) awaitWaiting(t *testing.T, node string, apps []string) (release string) {
	t.Helper()
	reasons := map[string]string{"claim": "allows a single writer", "cron": "forbids concurrent runs", "hostpath": "stays on its node"}
	for _, app := range apps {
		l.await(t, 3*time.Minute, app+" says why it waits", func(ctx context.Context) error {
			pods, err := l.scheduled(ctx, app)
			if err != nil || len(pods) != 1 || pods[0].Spec.NodeName != node {
				return errors.Join(fmt.Errorf("it has %d pods, and not one on %s", len(pods), node), err)
			}
			if terminating := pods[0].DeletionTimestamp != nil; terminating != (app != "hostpath") {
				return fmt.Errorf("its pod is terminating: %v", terminating)
			}
			out, _ := l.p.try(t, "", "describe", "pod", pods[0].Name)
			if !strings.Contains(out, reasons[app]) {
				return errors.New(out)
			}
			if _, command, found := strings.Cut(out, "If the machine is off, run: sheepctl "); found {
				release, _, _ = strings.Cut(command, "\n")
			}
			return nil
		})
	}
	l.awaitOutput(t, l.p, "get pods -l app=claim -o jsonpath={.items[*].status.conditions[*].message}", "may still run on node "+node) // its successor
	return release
}

// TestJobThatStillSendsHasSucceeded disrupts Jobs whose containers have exited with 0, while a slow reader
// takes their last data.
func TestJobThatStillSendsHasSucceeded(t *testing.T) {
	const size, chunk = 400_000, 2500
	c := sharedCluster(t)
	p := emptySpace(t, c, "sending")
	pods := c.client.CoreV1().Pods("sending")
	for name, disrupt := range map[string]func(t *testing.T, pod *corev1.Pod){
		"drain": func(t *testing.T, pod *corev1.Pod) {
			noError(t, pods.EvictV1(t.Context(), &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}}))
		},
		"deadline": func(t *testing.T, _ *corev1.Pod) {
			p.run(t, "patch", "job", "deadline", "-p", `{"spec":{"activeDeadlineSeconds":1}}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			p.apply(t, strings.Replace(job(name, "backoffLimit: 3", "Never", fmt.Sprintf(`send-once, "%d"`, size)),
				"terminationGracePeriodSeconds: 1", "terminationGracePeriodSeconds: 300", 1))
			var pod *corev1.Pod
			var conn net.Conn
			c.await(t, time.Minute, "a connection to the Job", func(ctx context.Context) error {
				list, err := pods.List(ctx, metav1.ListOptions{LabelSelector: "job-name=" + name})
				if err != nil || len(list.Items) == 0 || list.Items[0].Status.PodIP == "" {
					return errors.Join(errors.New("no pod has an IP"), err)
				}
				pod = &list.Items[0]
				conn, err = c.workers[0].Dial(ctx, "tcp", net.JoinHostPort(pod.Status.PodIP, "8080"))
				return err
			})
			defer conn.Close()
			noError(t, conn.(*net.TCPConn).SetReadBuffer(10*chunk))
			var received int64
			for pace := time.Tick(100 * time.Millisecond); pod.Status.ContainerStatuses[0].State.Terminated == nil; <-pace {
				n, err := io.CopyN(io.Discard, conn, chunk)
				noError(t, err)
				received += n
				pod = c.pod(t, pod.Namespace, pod.Name)
			}
			if wire.PodFinished(pod) {
				t.Fatalf("the pod has ended after %d of %d bytes", received, size)
			}
			disrupt(t, pod)
			c.await(t, time.Minute, "the Job's outcome", func(ctx context.Context) error {
				job, err := c.client.BatchV1().Jobs(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
				if err == nil && job.Status.Succeeded+job.Status.Failed == 0 {
					err = errors.New("it has counted no pod")
				}
				return err
			})
			rest, err := io.Copy(io.Discard, conn)
			if err != nil || received+rest != size {
				t.Errorf("received %d of %d bytes: %v", received+rest, size, err)
			}
			if got := p.run(t, "get", "job", name, "-o", "jsonpath={.status.succeeded}/{.status.failed}"); got != "1/" {
				t.Fatalf("succeeded and failed: %s", got)
			}
			p.run(t, "wait", "--for=condition=Complete", "job/"+name, "--timeout=300s")
		})
	}
}
