package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// plane is a control plane under test.
type plane interface {
	fmt.Stringer
	start(ctx context.Context, dir string) error
	Processes() []*daemons.Daemon
	admin() kubernetes.Interface
	// connect sets a node's client and heartbeat.
	connect(*node) error
}

// run is one control plane that grows through all sizes.
type run struct {
	options
	plane   plane
	results results
	size    int // in pods, without those of probes

	ctx   context.Context // of the nodes
	abort context.CancelCauseFunc
	wg    sync.WaitGroup

	nodes, started, failures, lists atomic.Int64
	lastFailure                     atomic.Pointer[error]
	waiters                         sync.Map // see announce
	fleet                           sync.Map // its keys are the nodes
}

func measure(ctx context.Context, o options, p plane, largest int, into results) (err error) {
	dir, err := os.MkdirTemp("", "shepherd-scale-")
	if err != nil {
		return err
	}
	r := &run{options: o, plane: p, results: into}
	r.ctx, r.abort = context.WithCancelCause(ctx)
	defer func() {
		if err = errors.Join(context.Cause(r.ctx), err); err != nil {
			err = fmt.Errorf("%s, %d pods: %w", p, r.size, err)
			for _, d := range p.Processes() {
				fmt.Fprintf(os.Stderr, "--- %s\n%s\n", d.Log, d.Tail(10))
			}
			if s, ok := p.(*shepherd); ok {
				s.showLeaderLosses()
			}
		}
		r.abort(nil)
		err = errors.Join(err, daemons.KillAll(p.Processes()), os.RemoveAll(dir))
		r.wg.Wait()
	}()
	if err := p.start(r.ctx, dir); err != nil {
		return err
	}
	r.wg.Go(r.supervise)
	if err := poll(r.ctx, r.givesTokens); err != nil {
		return err
	}
	for _, size := range append([]int{0}, o.sizes...) {
		if size <= largest && err == nil {
			err = r.stage(size, size == 0 || size == 10000 || size == largest)
		}
	}
	if s, ok := p.(*shepherd); ok && err == nil && !o.full && largest < limitPods {
		return r.holdFull(s)
	}
	return err
}

// givesTokens fails until a new cluster adds the service account volume to pods.
func (r *run) givesTokens(ctx context.Context) error {
	pod, err := r.plane.admin().CoreV1().Pods(namespace).Create(ctx, &corev1.Pod{ObjectMeta: named("trial"), Spec: template("trial").Spec},
		metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err == nil && len(pod.Spec.Volumes) == 0 {
		err = errors.New("pods get no service account volume")
	}
	return err
}

// stage grows the cluster to that size and measures it.
func (r *run) stage(size int, kill bool) error {
	ctx, cancel := context.WithTimeoutCause(r.ctx, r.limit, fmt.Errorf("not done within -limit %v", r.limit))
	defer cancel()
	from, failures := r.size, r.failures.Load()
	r.size, r.results[size] = size, map[metric]float64{}
	err := parallel(ctx, int(r.nodes.Load()), nodesFor(size), r.addNode)
	if err == nil && size > 0 {
		r.settle(ctx)
		err = r.profiled(ctx, "rollout", func(ctx context.Context) error { return r.rollOut(ctx, from) })
	}
	if err == nil {
		err = r.profiled(ctx, "idle", r.measureIdle)
	}
	if err == nil && size > 0 {
		err = r.profiled(ctx, "changes", r.measureChanges)
	}
	r.record(mFailures, float64(r.failures.Load()-failures))
	if s, ok := r.plane.(*shepherd); ok {
		term := s.term
		if unwell := s.whole(r.ctx); unwell != nil {
			return errors.Join(err, unwell)
		}
		r.record(mElections, float64(s.term-term))
		if s.term != term {
			s.showLeaderLosses()
		}
		if err == nil && kill && r.kills > 0 {
			err = r.measureKills(ctx, s)
		}
	}
	return errors.Join(err, poll(r.ctx, r.countNotReady))
}

func (r *run) rollOut(ctx context.Context, from int) error {
	added := r.size - from
	start, cpu, want := time.Now(), r.cpu(), r.started.Load()+int64(added)
	if err := parallel(ctx, from/podsPerApp, r.size/podsPerApp, func(ctx context.Context, i int) error { return r.deploy(ctx, appName(i), podsPerApp) }); err != nil {
		return err
	}
	for r.started.Load() < want {
		if !harness.Sleep(ctx, 10*time.Millisecond) {
			return fmt.Errorf("%d pods do not run: %w", want-r.started.Load(), context.Cause(ctx))
		}
	}
	r.record(mRate, float64(added)/time.Since(start).Seconds())
	r.settle(ctx)
	r.record(mPodCPU, millis(r.cpu()-cpu)/float64(added))
	return nil
}

func (r *run) measureIdle(ctx context.Context) error { return r.measureIdleAs(ctx, mIdle, mMemory) }

func (r *run) measureIdleAs(ctx context.Context, idle, memory metric) error {
	harness.Sleep(ctx, r.idle/2) // the garbage collection after a load is not idle CPU
	start, cpu := time.Now(), r.cpu()
	if !harness.Sleep(ctx, r.idle) {
		return context.Cause(ctx)
	}
	used := r.cpu() - cpu
	if r.ctx.Err() != nil { // a process has ended, and its CPU time is missing
		return context.Cause(r.ctx)
	}
	r.record(idle, 100*float64(used)/float64(time.Since(start)))
	r.record(memory, float64(r.memory())/1e6)
	return nil
}

// countNotReady counts the nodes that were ever declared dead: they never reset their condition.
func (r *run) countNotReady(ctx context.Context) error {
	nodes, err := r.plane.admin().CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	dead := slices.DeleteFunc(nodes.Items, func(n corev1.Node) bool {
		return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Reason == reasonSimulated && c.Status == corev1.ConditionTrue
		})
	})
	r.record(mNotReady, float64(len(dead)))
	return nil
}
