package e2e

import (
	"bufio"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// BenchmarkPodLifetime starts and deletes pods in turn on an agent of the last release and on a current one, and
// gives the medians. A pooled connection stays open and unread after its requests, so its client delays
// the ACK of the FIN.
func BenchmarkPodLifetime(b *testing.B) {
	earlier := lastReleaseDir(b)
	c := newCluster(b, 2, usualConfig)
	old := c.workers[0].Daemon
	noError(b, old.Kill())
	old.Path = filepath.Join(earlier, "shepherd")
	noError(b, old.Start())
	times := map[string][]time.Duration{}
	for b.Loop() {
		for release, w := range map[string]*daemons.Host{"last": c.workers[0], "now": c.workers[1]} {
			for deletion, pooled := range map[string]bool{"delete-": false, "delete-pooled-": true} {
				starting, deleting := c.startAndDelete(b, w, pooled)
				times["start-"+release] = append(times["start-"+release], starting)
				times[deletion+release] = append(times[deletion+release], deleting)
			}
		}
	}
	for name, list := range times {
		slices.Sort(list)
		b.ReportMetric(1000*list[len(list)/2].Seconds(), name+"-ms")
	}
}

func (c *testCluster) startAndDelete(b *testing.B, w *daemons.Host, pooled bool) (starting, deleting time.Duration) {
	pods := c.client.CoreV1().Pods("default")
	changes, err := pods.Watch(b.Context(), metav1.ListOptions{})
	noError(b, err)
	defer changes.Stop()
	await := func(kind watch.EventType) *corev1.Pod {
		for e := range changes.ResultChan() {
			if pod, ok := e.Object.(*corev1.Pod); ok && e.Type == kind && pod.Status.Phase != corev1.PodPending {
				return pod
			}
		}
		b.Fatal("the watch has ended")
		return nil
	}

	began := time.Now()
	spec := corev1.PodSpec{NodeName: w.Name, Containers: []corev1.Container{{Name: "web", Image: webRef}}}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: spec}
	_, err = pods.Create(b.Context(), pod, metav1.CreateOptions{})
	noError(b, err)
	address := await(watch.Modified).Status.PodIP + ":8080"
	starting = time.Since(began)

	testenv.Eventually(b, "the pod's page", func() error {
		_, err := w.Get(b.Context(), "http://"+address)
		return err
	})
	if pooled {
		conn, err := w.Dial(b.Context(), "tcp", address)
		noError(b, err)
		defer conn.Close()
		for range 20 { // a new connection acknowledges at once
			_, err = io.WriteString(conn, "HEAD / HTTP/1.1\r\nHost: web\r\n\r\n")
			noError(b, err)
			_, err = http.ReadResponse(bufio.NewReader(conn), nil)
			noError(b, err)
		}
	}

	began = time.Now()
	noError(b, pods.Delete(b.Context(), pod.Name, metav1.DeleteOptions{}))
	await(watch.Deleted)
	return starting, time.Since(began)
}
