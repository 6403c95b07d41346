package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	kinds "github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// node makes an agent's requests, and runs no containers.
type node struct {
	*run
	name      string
	client    kubernetes.Interface
	heartbeat func(context.Context) error
	pool      *upstream.Pool    // nil with Kubernetes
	transport http.RoundTripper // of client, through the pool
	address   string
	starting  chan struct{} // four pods at a time, as many as an agent reports at once
	moved     chan struct{} // a pod has come or gone

	complete atomic.Bool // startRest was called

	// Owned by the pod watch.
	lastIP netip.Addr
	pods   map[types.UID]*podState

	configMaps sync.Map // names that volumes use
}

type podState struct {
	app              string
	running, deleted bool
}

// reasonSimulated stays in a Ready condition that the control plane has never changed.
const reasonSimulated = "Simulated"

func nodeName(i int) string { return fmt.Sprintf("node-%05d", i) }

// addNode registers a node, which then runs until the end of the run.
func (r *run) addNode(ctx context.Context, i int) error {
	n := &node{run: r, name: nodeName(i), address: fmt.Sprintf("198.18.%d.%d", i/250, 1+i%250), pods: map[types.UID]*podState{},
		starting: make(chan struct{}, 4), moved: make(chan struct{}, 1)}
	if err := r.plane.connect(n); err != nil {
		return err
	}
	if err := n.register(ctx); err != nil {
		return fmt.Errorf("register %s: %w", n.name, err)
	}
	r.nodes.Add(1)
	r.fleet.Store(n, nil)
	n.every(10*time.Second, n.heartbeat)
	n.every(time.Minute, n.refreshVolumes)
	pods := n.client.CoreV1().Pods("")
	n.follow(&listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			if n.pool == nil {
				o.ResourceVersion = "0" // a kubelet lists from the watch cache
			}
			return pods.List(ctx, n.own(o))
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return pods.Watch(ctx, n.own(o))
		},
		Replace: n.replace, Apply: n.apply, AlwaysList: true,
	})
	if r.full {
		n.startRest()
	}
	return nil
}

func (n *node) own(o metav1.ListOptions) metav1.ListOptions {
	o.FieldSelector = "spec.nodeName=" + n.name
	return o
}

func (n *node) register(ctx context.Context) error {
	size := corev1.ResourceList{"cpu": resource.MustParse("32"), "memory": resource.MustParse("128Gi"), "pods": resource.MustParse("110")}
	nodes, now := n.client.CoreV1().Nodes(), metav1.Now()
	if err := create(ctx, n.run, nodes.Create, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: n.name, Labels: map[string]string{corev1.LabelHostname: n.name}},
		Status: corev1.NodeStatus{Capacity: size, Allocatable: size, DeclaredFeatures: []string{kinds.FeatureTokens},
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: n.address}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: reasonSimulated, LastHeartbeatTime: now, LastTransitionTime: now}}},
	}); err != nil {
		return err
	}
	if err := n.retry(ctx, n.heartbeat); err != nil {
		return err
	}
	return poll(ctx, func(ctx context.Context) error {
		stored, err := nodes.Get(ctx, n.name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		cidr, err := netip.ParsePrefix(stored.Spec.PodCIDR)
		n.lastIP = cidr.Addr().Next()
		return err
	})
}

// background retries do until it works. If it never does, the run fails.
func (n *node) background(do func(context.Context) error) {
	n.wg.Go(func() { n.must(do) })
}

func (n *node) must(do func(context.Context) error) {
	if err := n.retry(n.ctx, do); err != nil {
		n.abort(fmt.Errorf("%s: %w", n.name, err))
	}
}

func (n *node) every(period time.Duration, do func(context.Context) error) {
	n.wg.Go(func() {
		for wait := rand.N(period); harness.Sleep(n.ctx, wait); wait = period {
			n.must(do)
		}
	})
}

func (n *node) follow(r *listwatch.Reflector) {
	n.wg.Go(func() { harness.Follow(n.ctx, r, func() int { return int(n.nodes.Load()) }, n.noteFailure) })
}

func (n *node) replace(_ string, items []runtime.Object) (err error) {
	listed := map[types.UID]bool{}
	for _, item := range items {
		listed[item.(*corev1.Pod).UID] = true
		err = errors.Join(err, n.apply(watch.Modified, item))
	}
	for uid := range n.pods {
		if !listed[uid] {
			n.forget(uid)
		}
	}
	return err
}

func (n *node) apply(kind watch.EventType, obj runtime.Object) error {
	pod := obj.(*corev1.Pod)
	state := n.pods[pod.UID]
	if state == nil {
		state, n.lastIP = &podState{app: pod.Labels["app"]}, n.lastIP.Next()
		n.pods[pod.UID] = state
		n.startPod(pod, n.lastIP.String())
		n.noteMove()
	}
	switch {
	case kind == watch.Deleted:
		n.forget(pod.UID)
	case pod.DeletionTimestamp != nil && !state.deleted:
		state.deleted = true
		n.background(func(ctx context.Context) error {
			return ignoreNotFound(n.client.CoreV1().Pods(namespace).Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0)))
		})
	case pod.Status.Phase == corev1.PodRunning && !state.running:
		state.running = true
		n.started.Add(1)
		n.announce(state.app + podRuns)
	}
	return nil
}

func (n *node) forget(uid types.UID) {
	n.announce(n.pods[uid].app + podGone)
	delete(n.pods, uid)
	n.noteMove()
}

func (n *node) noteMove() {
	select {
	case n.moved <- struct{}{}:
	default:
	}
}
