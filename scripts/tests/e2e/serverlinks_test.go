package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// TestBrokenServerLinks drops packets between real servers by nftables, always at the server
// that a worker uses. The simulation asserts the times; here they are logged.
//
//gate:proves partial-connectivity
func TestBrokenServerLinks(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	const used, leader, third = 0, 1, 2
	both := [][2]int{{used, leader}, {leader, used}, {used, third}, {third, used}}
	for _, fault := range []struct {
		name     string
		cut      [][2]int // from, to
		above    uint16
		leads    int
		isolated bool
	}{
		{name: "follower-from-leader", cut: both[:2], leads: leader},
		{name: "one-direction", cut: both[1:2], leads: leader},
		{name: "large-packets", cut: both[:2], above: 1000, leads: leader},
		{name: "follower-from-both", cut: both, leads: leader, isolated: true},
		{name: "large-packets-of-leader", cut: both, above: 1000, leads: used, isolated: true},
	} {
		t.Run(fault.name, func(t *testing.T) {
			at := c.serverInUse(t, c.workers[0])
			servers := slices.Concat(c.servers[at:], c.servers[:at])
			victim, healthy := c.clientAt(t, servers[used]), c.clientAt(t, servers[third])
			c.await(t, 20*time.Second, "the chosen leader", func(context.Context) error {
				if out, code := c.sheepctl(t).try(t, "", "cluster", "transfer", servers[fault.leads].Name); code != 0 {
					return errors.New(out)
				}
				return nil
			})
			ended := watchUntilEnd(t, victim)
			t.Cleanup(func() { c.healLinks(t) })
			for _, l := range fault.cut {
				if err := servers[l[1]].Filter(servers[l[0]].IP, fault.above); err != nil {
					t.Fatal(err)
				}
			}
			begun := time.Now()
			var waits sync.WaitGroup
			defer waits.Wait()
			expect := func(what string, check func(context.Context) error) {
				waits.Go(func() {
					if err := c.until(30*time.Second, what, check); err != nil {
						t.Error(err)
					}
					t.Logf("%s after %v", what, time.Since(begun).Round(10*time.Millisecond))
				})
			}
			expect("the new pod runs", func(ctx context.Context) error { return ensureRunning(ctx, healthy, fault.name) })
			if !fault.isolated {
				expect("the cut server shows it", func(ctx context.Context) error { return ensureRunning(ctx, victim, fault.name) })
				return
			}
			expect("unready", func(ctx context.Context) error {
				if body, _ := victim.CoreV1().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx); !strings.Contains(string(body), "no read index") {
					return fmt.Errorf("/readyz says %q", body)
				}
				return nil
			})
			expect("its watch ends", func(context.Context) error { return ended() })
			expect("out of the Service", func(ctx context.Context) error { return unreadyEndpoints(ctx, healthy, servers[used].IP) })
		})
	}
}

// serverInUse is the index of the server that the worker's agent has moved to last.
func (c *testCluster) serverInUse(t *testing.T, w *daemons.Host) (at int) {
	t.Helper()
	c.await(t, 20*time.Second, "the agent's watches at one server", func(ctx context.Context) error {
		for i, s := range c.servers {
			text, err := c.clientAt(t, s).CoreV1().RESTClient().Get().AbsPath("/metrics").DoRaw(ctx)
			if err != nil {
				return err
			}
			for line := range strings.Lines(string(text)) {
				if strings.HasPrefix(line, "apiserver_longrunning_requests{") && strings.Contains(line, `resource="pods"`) && !strings.HasSuffix(line, " 0\n") {
					at = i
					return nil
				}
			}
		}
		return fmt.Errorf("%s watches pods nowhere", w.Name)
	})
	return at
}

// clientAt uses that server and no other.
func (c *testCluster) clientAt(t *testing.T, s *daemons.Host) kubernetes.Interface {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("https://"+s.IP+":"+port, c.kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	config.QPS, config.Dial = -1, c.desk.Dial
	return kubernetes.NewForConfigOrDie(config)
}

func (c *testCluster) healLinks(t *testing.T) {
	for _, s := range c.servers {
		if err := s.Unfilter(); err != nil {
			t.Error(err)
		}
	}
	for _, s := range c.servers {
		client := c.clientAt(t, s)
		c.await(t, 30*time.Second, "all servers back in the Service", func(ctx context.Context) error { return unreadyEndpoints(ctx, client) })
	}
}

// watchUntilEnd opens a watch. The result returns nil once the server has ended it.
func watchUntilEnd(t *testing.T, client kubernetes.Interface) func() error {
	t.Helper()
	w, err := client.CoreV1().Secrets("default").Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Stop)
	return func() error {
		select {
		case _, open := <-w.ResultChan():
			if !open {
				return nil
			}
		default:
		}
		return errors.New("it goes on")
	}
}

func ensureRunning(ctx context.Context, client kubernetes.Interface, name string) error {
	pods := client.CoreV1().Pods("default")
	pod, err := pods.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		pod, err = pods.Create(ctx, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"filler": strings.Repeat("x", 2000)}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: webRef}}},
		}, metav1.CreateOptions{})
	}
	if err == nil && pod.Status.Phase != corev1.PodRunning {
		return fmt.Errorf("it is %s", pod.Status.Phase)
	}
	return err
}

// unreadyEndpoints is nil if exactly these endpoints of the Service kubernetes are not ready.
func unreadyEndpoints(ctx context.Context, client kubernetes.Interface, want ...string) error {
	slice, err := client.DiscoveryV1().EndpointSlices("default").Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil {
		return err
	}
	var got []string
	for _, e := range slice.Endpoints {
		if !*e.Conditions.Ready {
			got = append(got, e.Addresses...)
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("not ready: %v", got)
	}
	return nil
}
