package podsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

// minGrace is the grace period of a container whose own is already used up, by its preStop hook or
// by containers that had to stop first.
const minGrace = 2 * time.Second

// containerStop is the stop of one container: first its preStop hook, then the containers that must
// stop before it, then the container itself.
type containerStop struct {
	w        *worker
	pod      *corev1.Pod
	name     string
	hook     *hookRun
	deadline time.Time // of the grace period; zero kills at once
	done     chan struct{}
}

// beginStop starts the preStop hook of a running container, and records an event with the message.
// Every stop goes through here: a deletion, a failed probe, a deadline.
func (w *worker) beginStop(pod *corev1.Pod, spec *corev1.Container, since time.Time, grace time.Duration, message string) *containerStop {
	c := w.container(spec.Name)
	if !c.killing {
		c.killing = true
		w.cfg.Events.Pod(pod, spec.Name, corev1.EventTypeNormal, "Killing", "%s", message)
	}
	e := &containerStop{w: w, pod: pod, name: spec.Name, done: make(chan struct{})}
	if grace > 0 {
		w.preStop(pod, spec, c, grace)
		e.hook, e.deadline = c.preStop, since.Add(grace)
	}
	return e
}

// wait stops the container, and returns when it has exited or ctx has ended. It first waits for the
// others, but not beyond the grace period.
func (e *containerStop) wait(ctx context.Context, others ...*containerStop) {
	defer close(e.done)
	var grace time.Duration
	if !e.deadline.IsZero() {
		timeout := time.NewTimer(time.Until(e.deadline))
		defer timeout.Stop()
		first := make([]<-chan struct{}, 0, len(others)+1)
		if e.hook != nil {
			first = append(first, e.hook.done)
		}
		for _, o := range others {
			first = append(first, o.done)
		}
		loop.Await(ctx, timeout.C, first)
		if ctx.Err() != nil {
			return // the next sync continues, perhaps with a shorter grace period
		}
		grace = max(time.Until(e.deadline), minGrace)
	}
	err := e.w.cfg.Runtime.StopContainer(ctx, e.w.uid, e.name, grace)
	if err != nil && ctx.Err() == nil && !errors.Is(err, runtime.ErrNotFound) {
		e.w.logger.Warn("container not stopped", "pod", e.pod.Namespace+"/"+e.pod.Name, "container", e.name, "error", err)
	}
}

// stopContainers stops all running containers: the ordinary ones together, then the sidecars in
// reverse order. The grace period runs from the first call, also if a shorter one interrupts the
// sync.
func (w *worker) stopContainers(ctx context.Context, pod *corev1.Pod, grace time.Duration) {
	st := w.sandboxStatus(ctx)
	if st == nil || !st.Alive {
		return
	}
	if w.stoppingSince.IsZero() {
		w.stoppingSince = time.Now()
	}
	runs := func(c *corev1.Container) bool {
		return slices.ContainsFunc(st.Containers, func(s runtime.ContainerStatus) bool { return s.Name == c.Name && s.State != runtime.Exited })
	}
	var wg sync.WaitGroup
	var before []*containerStop
	stop := func(c *corev1.Container, others []*containerStop) {
		e := w.beginStop(pod, c, w.stoppingSince, grace, "Stopping container "+c.Name)
		before = append(before, e)
		wg.Go(func() { e.wait(ctx, others...) })
	}
	// Only an init container can be a sidecar, although an app container may have the same restartPolicy.
	inits := slices.DeleteFunc(slices.Clone(pod.Spec.InitContainers), func(c corev1.Container) bool {
		return wire.IsSidecar(&c)
	})
	for _, c := range slices.Concat(pod.Spec.Containers, podspec.EphemeralContainers(pod), inits) {
		if runs(&c) {
			stop(&c, nil)
		}
	}
	for i := range slices.Backward(pod.Spec.InitContainers) {
		if c := &pod.Spec.InitContainers[i]; runs(c) && wire.IsSidecar(c) {
			stop(c, slices.Clone(before))
		}
	}
	stopped := make(chan struct{})
	go func() { wg.Wait(); close(stopped) }()
	w.reportReadinessUntil(ctx, pod, stopped)
}

// reportReadinessUntil reports changes of readiness while the pod's containers stop. Services send
// connections to a terminating pod for as long as it is ready and they have no other.
func (w *worker) reportReadinessUntil(ctx context.Context, pod *corev1.Pod, stopped <-chan struct{}) {
	reported := map[string]bool{}
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if s.State.Running != nil {
			reported[s.Name] = s.Ready
		}
	}
	woken := false
	for {
		changed := false
		for name, before := range reported {
			reported[name] = w.container(name).report().Ready
			changed = changed || reported[name] != before
		}
		if changed && w.anyRunning() && ctx.Err() == nil { // else the caller reports
			w.cfg.Reporter.Set(w.report(ctx, pod))
		}
		select {
		case <-stopped:
			if woken { // perhaps for the next sync
				loop.Kick(w.wake)
			}
			return
		case <-w.wake:
			woken = true
			w.observe(ctx, pod)
		}
	}
}

// stopOne stops one container in the background. Its restart policy decides what happens next.
func (w *worker) stopOne(pod *corev1.Pod, spec *corev1.Container, grace time.Duration, message string) {
	e := w.beginStop(pod, spec, time.Now(), grace, message)
	w.wg.Go(func() {
		defer loop.Kick(w.wake)
		loop.Guard(w.logger, "stop container", func() { e.wait(w.life) })
	})
}

// restartForResize stops a container whose resize policy requires it. It starts again without a backoff.
func (w *worker) restartForResize(pod *corev1.Pod, spec *corev1.Container) {
	c := w.container(spec.Name)
	c.respecified = true
	if c.replace, c.backoff = true, (podplan.Backoff{}); !c.killing {
		w.stopOne(pod, spec, podspec.GracePeriod(pod), fmt.Sprintf("Container %s resize requires restart", spec.Name))
	}
}
