package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

const peersService = `apiVersion: v1
kind: Service
metadata: {name: peers}
spec: {clusterIP: None, selector: {app: peer}, ports: [{port: 8080}]}
`

const peerPod = `apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: peer}}
spec:
  hostname: %[1]s
  subdomain: peers
  terminationGracePeriodSeconds: 0
  containers: [{name: web, image: ` + webRef + `}]
`

// BenchmarkReach tells how long after the API has shown a new pod as ready pods of all
// nodes reach it by its name.
func BenchmarkReach(b *testing.B) {
	c := sharedCluster(b)
	p := deploy(b, c, "reach", len(c.workers))
	p.apply(b, peersService)
	var callers []caller
	for name := range mustRunningPods(b, c, p.namespace) {
		callers = append(callers, c.caller(b, p.namespace, name))
	}
	var took []time.Duration
	for b.Loop() {
		name := fmt.Sprintf("peer-%d", len(took))
		p.apply(b, fmt.Sprintf(peerPod, name))
		ready := c.readyAt(b, p.namespace, name)
		last := time.Duration(0)
		for _, from := range callers {
			if err := c.until(time.Minute, name, func(ctx context.Context) error {
				_, err := from.ask(ctx, tcp, name+".peers."+p.namespace+".svc.cluster.local.:8080")
				return err
			}); err != nil {
				b.Fatal(err)
			}
			last = time.Since(ready)
		}
		took = append(took, last)
		p.run(b, "delete", "pod", name, "--wait=false")
	}
	slices.Sort(took)
	for name, at := range map[string]int{"p50-ms": 50, "p90-ms": 90, "p99-ms": 99} {
		b.ReportMetric(float64(took[len(took)*at/100].Microseconds())/1000, name)
	}
}

// readyAt waits for a pod, and returns when the API said that it is ready.
func (c *testCluster) readyAt(b *testing.B, namespace, name string) time.Time {
	b.Helper()
	w, err := c.client.CoreV1().Pods(namespace).Watch(b.Context(), metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", name).String()})
	if err != nil {
		b.Fatal(err)
	}
	defer w.Stop()
	for e := range w.ResultChan() {
		pod, ok := e.Object.(*corev1.Pod)
		if !ok {
			b.Fatalf("%v", e.Object)
		}
		if slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		}) {
			return time.Now()
		}
	}
	b.Fatalf("the watch of %s ended", name)
	return time.Time{}
}

// BenchmarkConnections makes new connections from a pod to a Service, none of which may
// fail, while its endpoints change without a pause and the node's agent is killed again
// and again.
func BenchmarkConnections(b *testing.B) {
	c := sharedCluster(b)
	p := space(b, c, "connections", webPod("client", "w1", "client", "")+webPod("one", "w1", "back", "")+webPod("two", "w2", "back", ""))
	p.apply(b, "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 80, targetPort: 8080}]}\n")
	client, at := c.caller(b, p.namespace, "client"), c.service(b, p.namespace, "web").Spec.ClusterIP+":80"
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: "web", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Port: new(int32(8080))}},
	}
	for _, name := range []string{"one", "two"} {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{c.pod(b, p.namespace, name).Status.PodIP}})
	}
	endpoints := c.client.DiscoveryV1().EndpointSlices(p.namespace)
	both, err := endpoints.Create(b.Context(), slice, metav1.CreateOptions{})
	if err != nil {
		b.Fatal(err)
	}
	client.reaches(b, tcp, at, "one", "two")

	ctx, stop := context.WithCancel(b.Context())
	var disturbing, connecting sync.WaitGroup
	var changes, kills int
	disturbing.Go(func() {
		for ; ctx.Err() == nil; changes++ {
			next := both.DeepCopy()
			if next.ResourceVersion = ""; changes%2 == 0 {
				next.Endpoints = next.Endpoints[changes/2%2:][:1]
			}
			if _, err := endpoints.Update(ctx, next, metav1.UpdateOptions{}); err != nil && ctx.Err() == nil {
				b.Errorf("change %d: %v", changes, err)
				return
			}
		}
	})
	disturbing.Go(func() {
		pause := time.NewTimer(0)
		defer pause.Stop()
		for ; ctx.Err() == nil; kills++ {
			if err := c.workers[0].Daemon.Kill(); err != nil {
				b.Error(err)
			}
			c.restore(b)
			pause.Reset(time.Duration(kills%10) * 200 * time.Millisecond) // it dies at work and at rest
			select {
			case <-pause.C:
			case <-ctx.Done():
			}
		}
	})
	var made atomic.Int64
	b.ResetTimer()
	for range 4 {
		connecting.Go(func() {
			for made.Add(1) <= int64(b.N) {
				if _, err := client.ask(b.Context(), tcp, at); err != nil {
					b.Errorf("after %d: %v", made.Load(), err)
				}
			}
		})
	}
	connecting.Wait()
	b.StopTimer()
	stop()
	disturbing.Wait()
	b.ReportMetric(float64(changes), "changes")
	b.ReportMetric(float64(kills), "kills")
}

// BenchmarkLostHolder moves a load balancer's address as planned, and then takes the power
// of its holder. From another machine it tells the longest time without an answer, and how
// long after the loss the last packet went to the dead machine.
func BenchmarkLostHolder(b *testing.B) {
	var moved, lost, last time.Duration
	for b.Loop() {
		c := newCluster(b, 3, usualConfig)
		p := c.sheepctl(b)
		p.apply(b, webPod("one", "w1", "back", "")+webPod("two", "w2", "back", "")+webPod("three", "w3", "back", ""))
		p.run(b, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
		p.apply(b, "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {type: LoadBalancer, selector: {role: back}, ports: [{port: 80, targetPort: 8080, protocol: UDP}]}\n")
		ip, first := c.awaitHolder(b, "")
		v := visit(b, c.desk, ip+":80")
		v.settle(b, c)

		began := time.Now()
		p.run(b, "label", "node", first, corev1.LabelNodeExcludeBalancers+"=")
		second := c.awaitTaken(b, ip, first)
		v.settle(b, c)
		gap, _ := v.gap(began)
		moved = max(moved, gap)

		began = time.Now()
		if err := second.PowerOff(); err != nil {
			b.Fatal(err)
		}
		c.awaitTaken(b, ip, second.Name)
		v.settle(b, c)
		gap, until := v.gap(began)
		lost, last = max(lost, gap), max(last, until)
		v.stop()
	}
	b.ReportMetric(float64(moved.Microseconds())/1000, "moved-ms")
	b.ReportMetric(lost.Seconds(), "lost-s")
	b.ReportMetric(last.Seconds(), "last-packet-s")
}

// awaitTaken waits until another worker than that one has the address alone.
func (c *testCluster) awaitTaken(b *testing.B, ip, before string) (holder *daemons.Host) {
	b.Helper()
	c.await(b, time.Minute, "a new holder of "+ip, func(context.Context) error {
		var holders []string
		for _, w := range c.workers {
			if !w.Daemon.Running() {
				continue
			}
			routes, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/fib_trie", w.PID()))
			if err != nil {
				return err
			}
			if strings.Contains(string(routes), "|-- "+ip+"\n") {
				holder, holders = w, append(holders, w.Name)
			}
		}
		if len(holders) != 1 || holders[0] == before {
			return fmt.Errorf("it is held by %q", holders)
		}
		return nil
	})
	return holder
}

// visits are questions to an address, a new flow every 5 ms.
type visits struct {
	end  context.CancelFunc
	done sync.WaitGroup

	mu  sync.Mutex
	all []question // whose fate is known
}

// question is when one was asked, and whether an answer came.
type question struct {
	at       time.Time
	answered bool
}

// visitPatience is how long an answer may take.
const visitPatience = 200 * time.Millisecond

func visit(b *testing.B, from *machines.Machine, address string) *visits {
	ctx, end := context.WithCancel(b.Context())
	v := &visits{end: end}
	b.Cleanup(v.stop)
	v.done.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			v.done.Go(func() {
				q := question{at: time.Now()}
				q.answered = askOnce(ctx, from, address) == nil
				v.mu.Lock()
				defer v.mu.Unlock()
				v.all = append(v.all, q)
			})
			<-tick.C
		}
	})
	return v
}

func askOnce(ctx context.Context, from *machines.Machine, address string) error {
	conn, err := from.Dial(ctx, "udp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(visitPatience)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("?")); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 64))
	return err
}

func (v *visits) stop() { v.end(); v.done.Wait() }

// since returns what was asked from then on, in that order.
func (v *visits) since(began time.Time) []question {
	v.mu.Lock()
	defer v.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(v.all), func(q question) bool { return q.at.Before(began) })
	slices.SortFunc(list, func(a, b question) int { return a.at.Compare(b.at) })
	return list
}

// settle waits until nothing has been lost for two seconds.
func (v *visits) settle(b *testing.B, c *testCluster) {
	b.Helper()
	c.await(b, time.Minute, "answers without a gap", func(context.Context) error {
		lost, recent := 0, v.since(time.Now().Add(-2*time.Second-visitPatience))
		for _, q := range recent {
			if !q.answered {
				lost++
			}
		}
		if len(recent) < 100 || lost > 0 {
			return fmt.Errorf("%d of %d are lost", lost, len(recent))
		}
		return nil
	})
}

// gap is the longest time without an answer since then, and lost is when the last question
// of that time was asked that got none.
func (v *visits) gap(began time.Time) (gap, lost time.Duration) {
	last := began
	for _, q := range v.since(began) {
		if q.answered {
			gap, last = max(gap, q.at.Sub(last)), q.at
		} else {
			lost = q.at.Sub(began)
		}
	}
	return gap, lost
}
