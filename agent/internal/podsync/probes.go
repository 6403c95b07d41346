package podsync

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/probe"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

// syncProbes starts and stops probes as containers come and go, and restarts those
// whose probes have failed.
func (w *worker) syncProbes(pod *corev1.Pod) {
	for n, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			spec := &list[i]
			c := w.container(spec.Name)
			if c.starting() && c.postStart.failed() && !c.killing {
				w.stopOne(pod, spec, podspec.GracePeriod(pod), fmt.Sprintf("Container %s failed its post-start hook", spec.Name))
			}
			if c.outdated(spec) && !c.killing && (n == 1 || wire.IsSidecar(spec)) {
				c.replace, c.respecified = true, true
				w.stopOne(pod, spec, podspec.GracePeriod(pod), fmt.Sprintf("Container %s definition changed, will be restarted", spec.Name))
			}
			if c.state != runtime.Running || c.starting() {
				c.stopProbes()
				continue
			}
			if c.probes == nil || c.probeAttempt != c.attempt {
				w.startProbes(pod, spec, c.adopted)
			}
			if s := c.probes.State(); s.Failed && !c.killing {
				w.killUnhealthy(pod, spec, s)
			}
		}
	}
}

var probeCauses = map[probe.Kind]wire.Cause{
	probe.Startup:   wire.CauseStartupProbe,
	probe.Liveness:  wire.CauseLivenessProbe,
	probe.Readiness: wire.CauseReadinessProbe,
}

// startProbes replaces a container's probes. last is what is known of its attempt.
func (w *worker) startProbes(pod *corev1.Pod, spec *corev1.Container, last probe.State) {
	c := w.container(spec.Name)
	c.stopProbes()
	c.probeAttempt, c.adopted = c.attempt, probe.State{}
	target := w.probeTarget(pod, spec, false)
	if !w.hasOldSandbox() {
		target.Exec = expanding(spec, target.Exec)
	}
	c.probes = probe.Resume(w.life, spec, target, cmp.Or(c.upSince, c.startedAt), last, func(kind probe.Kind, err error) {
		if err != nil {
			w.cfg.Events.PodWarning(pod, spec.Name, "Unhealthy", probeCauses[kind], "%s probe failed: %v", kind, err)
		}
		loop.Kick(w.wake)
	})
}

// keepReadinessProbes ends the startup and liveness probes of a pod that is about to stop.
func (w *worker) keepReadinessProbes(pod *corev1.Pod) {
	for _, spec := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		c := w.container(spec.Name)
		if c.draining {
			continue
		}
		last := c.adopted
		if c.probes != nil && c.probeAttempt == c.attempt {
			last = c.probes.State()
		}
		c.stopProbes()
		if c.state == runtime.Running && !c.killing && !last.Failed && (last.Started || last.Ready) {
			c.draining, spec.LivenessProbe = true, nil
			w.startProbes(pod, &spec, last)
		}
	}
}

func (c *containerState) stopProbes() {
	if c.probes != nil {
		c.probes.Stop()
		c.probes = nil
	}
}

func (w *worker) stopProbes() {
	for _, c := range w.containers {
		c.stopProbes()
	}
}

// labelProbes marks a sandbox whose exec probes have their variables expanded. The pods that an agent up to
// v0.6.0 has started lack it. They keep their commands, because a liveness probe with $$ could begin to fail.
const labelProbes, probesExpanded = "shepherd.io/probes", "expanded"

// hasOldSandbox reports whether such an agent has started the pod.
func (w *worker) hasOldSandbox() bool {
	st := w.sandboxStatus(w.life)
	return st != nil && st.Labels[labelProbes] != probesExpanded
}

type execFunc = func(ctx context.Context, args []string) (int, string, error)

// expanding returns an exec that first expands the variables in a probe's command.
func expanding(spec *corev1.Container, exec execFunc) execFunc {
	return func(ctx context.Context, args []string) (int, string, error) {
		args, err := podspec.ProbeCommand(spec, args)
		if err != nil {
			return 0, "", err
		}
		return exec(ctx, args)
	}
}

// probeTarget describes a container to its probes, or to a hook. What a hook has started may keep running.
func (w *worker) probeTarget(pod *corev1.Pod, spec *corev1.Container, hook bool) probe.Target {
	exec := func(ctx context.Context, args []string) (int, string, error) {
		out := &limitedBuffer{limit: 4096}
		code, err := w.cfg.Runtime.Exec(ctx, w.uid, spec.Name, runtime.ExecConfig{Args: args, Stdout: out, Stderr: out, Reap: !hook})
		return code, out.String(), err
	}
	warn := func(text string) {
		w.cfg.Events.Pod(pod, spec.Name, corev1.EventTypeWarning, "ProbeWarning", "%s", text)
	}
	return probe.Target{IP: podspec.Primary(w.ips(pod).Pod), Ports: spec.Ports, Exec: exec, Warn: warn, Paused: w.paused.since,
		Observe: countProbes(w.cfg.Probes, pod, spec.Name), Hook: hook}
}

// killUnhealthy stops a container whose startup or liveness probe has failed.
func (w *worker) killUnhealthy(pod *corev1.Pod, spec *corev1.Container, s probe.State) {
	wait := podspec.GracePeriod(pod)
	if s.Grace != nil {
		wait = time.Duration(*s.Grace) * time.Second
	}
	if podplan.RestartsUnhealthy(pod, spec) {
		w.container(spec.Name).replace = true
	}
	w.stopOne(pod, spec, wait, fmt.Sprintf("Container %s failed %s probe, will be restarted", spec.Name, strings.ToLower(string(s.Kind))))
}

// NewProbeCounter returns the metric for Config.Probes.
func NewProbeCounter() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "prober_probe_total", Help: "Liveness, readiness and startup probes, by result."},
		[]string{"namespace", "pod", "pod_uid", "container", "probe_type", "result"})
}

// countProbes returns what counts the probes of a container, or nil if there are no counts.
func countProbes(counts *prometheus.CounterVec, pod *corev1.Pod, container string) func(probe.Kind, error) {
	if counts == nil {
		return nil
	}
	namespace, name, uid := pod.Namespace, pod.Name, string(pod.UID)
	return func(kind probe.Kind, err error) {
		result := "successful"
		if err != nil {
			result = "failed"
		}
		counts.WithLabelValues(namespace, name, uid, container, string(kind), result).Inc()
	}
}

// limitedBuffer keeps the beginning of what is written to it. It is safe for
// concurrent use.
type limitedBuffer struct {
	limit int

	mu   sync.Mutex
	data []byte
}

// Write keeps what fits, and drops the rest without an error.
func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.data = append(b.data, p[:min(len(p), max(b.limit-len(b.data), 0))]...)
	return len(p), nil
}

func (b *limitedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.data)
}
