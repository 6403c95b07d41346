package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

const (
	// joinPace is how fast agents are switched on, on average, if
	joinPace = 10 * time.Millisecond
	// no more than maxJoining are on their way: real ones have a processor each,
	// and these would wait for this process until they gave up, all of them.
	maxJoining = 128
)

// fleet is all the agents. Its counters are safe for concurrent use.
type fleet struct {
	*harness.Fleet
	every     time.Duration
	watch     bool
	reconnect atomic.Bool // every third heartbeat takes a new connection
	agents    []*simAgent
	wg        sync.WaitGroup

	beats, failed, others atomic.Int64 // since the start
	worst                 atomic.Int64 // the longest heartbeat since it was asked for, ns
}

// simAgent runs an agent's loops on a simulated node.
type simAgent struct {
	*harness.Node
	fleet  *fleet
	client *apiclient.Client // counts its requests in fleet.others
	look   chan struct{}     // its Node may have been declared dead

	known, registered atomic.Bool // it was heard; it has a Node that is ready
}

func newFleet(b *bench) (*fleet, error) {
	nodes, err := harness.NewFleet(&b.cluster)
	if err != nil {
		return nil, err
	}
	f := &fleet{Fleet: nodes, every: b.every, watch: b.watch}
	for i := range b.agents {
		node, err := f.NewNode(fmt.Sprintf("sim-%05d", i))
		if err != nil {
			return nil, err
		}
		client, err := apiclient.New(roundTripper(func(req *http.Request) (*http.Response, error) {
			f.others.Add(1)
			return node.API.RoundTrip(req)
		}))
		if err != nil {
			return nil, err
		}
		f.agents = append(f.agents, &simAgent{Node: node, fleet: f, client: client, look: make(chan struct{}, 1)})
	}
	return f, nil
}

// start runs all agents until the context ends; wait waits for that.
func (f *fleet) start(ctx context.Context) {
	joining := make(chan struct{}, maxJoining)
	for _, a := range f.agents {
		f.wg.Go(func() {
			// They were not all switched on at the same moment.
			if !harness.Sleep(ctx, rand.N(max(f.every, time.Duration(len(f.agents))*joinPace))) {
				return
			}
			select {
			case joining <- struct{}{}:
			case <-ctx.Done():
				return
			}
			f.wg.Go(func() {
				defer func() { <-joining }()
				for !a.heard() && harness.Sleep(ctx, 10*time.Millisecond) {
				}
			})
			f.wg.Go(func() { a.report(ctx) })
			if f.watch {
				f.wg.Go(func() { a.follow(ctx) })
			}
			a.beat(ctx)
		})
	}
}

func (f *fleet) wait() { f.wg.Wait() }

func (a *simAgent) heard() bool { return a.known.Load() && a.registered.Load() }

// heard is how many agents have a Node and have had a heartbeat acknowledged.
func (f *fleet) heard() (n int) {
	for _, a := range f.agents {
		if a.heard() {
			n++
		}
	}
	return n
}

// beat runs the agent's loop of heartbeats.
func (a *simAgent) beat(ctx context.Context) {
	var sent int
	var begun time.Time
	counted := roundTripper(func(req *http.Request) (*http.Response, error) {
		sent++
		begun = time.Now()
		a.fleet.beats.Add(1)
		resp, err := a.Heartbeats.RoundTrip(req)
		if err != nil || resp.StatusCode != http.StatusOK {
			a.fleet.failed.Add(1)
			loop.Kick(a.look)
		}
		return resp, err
	})
	simnode.SendHeartbeats(ctx, counted, a.Name, a.fleet.every, func() {
		a.known.Store(true)
		a.fleet.noteHeartbeat(time.Since(begun))
		if a.fleet.reconnect.Load() && sent%3 == 0 {
			a.Heartbeats.CloseIdleConnections()
		}
	})
}

func (f *fleet) noteHeartbeat(took time.Duration) {
	for {
		old := f.worst.Load()
		if int64(took) <= old || f.worst.CompareAndSwap(old, int64(took)) {
			return
		}
	}
}

// follow lists and watches the node's pods as the agent does, and ignores them.
func (a *simAgent) follow(ctx context.Context) {
	pods := a.client.Pods(metav1.NamespaceAll)
	selector := "spec.nodeName=" + a.Name
	reflector := &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.FieldSelector = selector
			return pods.List(ctx, o)
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.FieldSelector = selector
			return pods.Watch(ctx, o)
		},
		Replace:    func(string, []runtime.Object) error { return nil },
		Apply:      func(watch.EventType, runtime.Object) error { return nil },
		AlwaysList: true,
	}
	harness.Follow(ctx, reflector, func() int { return len(a.fleet.agents) }, func(error) { a.fleet.failed.Add(1) })
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }
