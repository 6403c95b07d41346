package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	oomKilled = "OOMKilled"
	// A restarted container that is killed for memory within oomInterval, or crashes within crashInterval,
	// does so repeatedly.
	oomInterval   = 24 * time.Hour
	crashInterval = time.Hour
	// oomRecovery is the shortest run that counts as a recovery from such kills.
	oomRecovery = 30 * time.Minute
)

// The exit codes after SIGHUP, SIGINT and SIGTERM.
const (
	exitHangup     = 129
	exitInterrupt  = 130
	exitTerminated = 143
)

// lostWithMachine is the reason of a container whose end nobody saw, as after a power cut.
const lostWithMachine = "ContainerStatusUnknown"

// WasLostWithMachine reports whether the last run of one of a pod's containers has ended unseen.
func WasLostWithMachine(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		last := lastExit(&c)
		return last != nil && last.Reason == lostWithMachine
	})
}

// crashed leaves out the runs that a shutdown or a lost machine has ended.
func crashed(exit *corev1.ContainerStateTerminated) bool {
	return exit != nil && exit.ExitCode != 0 && exit.ExitCode != exitTerminated && exit.Reason != lostWithMachine
}

// earliestCrash estimates when a container began to crash at the earliest. Its status has only the last run,
// so this takes each run to be as long as that, and each restart to have waited for the whole backoff.
func earliestCrash(restarts int32, last *corev1.ContainerStateTerminated) time.Time {
	const firstBackoff, maxBackoff, mostRestarts = 10 * time.Second, 5 * time.Minute, 1000
	if last.StartedAt.IsZero() || restarts > mostRestarts {
		return time.Time{}
	}
	run := last.FinishedAt.Sub(last.StartedAt.Time)
	at, backoff := last.FinishedAt.Time, firstBackoff
	for range restarts {
		at = at.Add(-run).Add(-backoff - statusDelay)
		backoff = min(2*backoff, maxBackoff)
	}
	return at
}

// lastExit is nil during a container's first run.
func lastExit(c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// circumstances tell a crash from other ends of a run.
type circumstances struct {
	now time.Time
	// unalive is when the pod's liveness probe last failed, and returned when its node came back. Both may be zero.
	unalive, returned time.Time
}

func (s *survey) circumstancesOf(y *symptom) circumstances {
	return circumstances{now: s.now, unalive: s.unalive[y.uid], returned: s.returned[y.node]}
}

// CrashLoops judges a container by its status alone.
func CrashLoops(c *corev1.ContainerStatus, now time.Time) bool {
	around := circumstances{now: now}
	failedOnce := c.State.Terminated != nil && c.RestartCount == 0
	return !failedOnce && (around.crashes(c) || around.diesRepeatedly(c))
}

// endedWithMachine is true whatever the exit code is, because programs end in many ways at a shutdown.
func (a circumstances) endedWithMachine(exit *corev1.ContainerStateTerminated) bool {
	return exit.Reason == lostWithMachine || (exit.Reason != oomKilled && a.returned.After(exit.FinishedAt.Time))
}

// killedByProbe is true whatever the exit code is.
func (a circumstances) killedByProbe(exit *corev1.ContainerStateTerminated) bool {
	return exit.FinishedAt.Sub(a.unalive) < eventLife
}

// crashes reports whether a container is down after a crash, or has only just started after one of several.
func (a circumstances) crashes(c *corev1.ContainerStatus) bool {
	exit := lastExit(c)
	switch {
	case c.State.Waiting != nil && c.State.Waiting.Reason == "CrashLoopBackOff":
		return true
	case exit == nil:
		return false
	case c.State.Terminated != nil:
		restartsAfterBoot := a.endedWithMachine(exit) && a.now.Sub(a.returned) < startGrace
		return exit.ExitCode != 0 && !restartsAfterBoot
	}
	lived := exit.FinishedAt.Sub(exit.StartedAt.Time)
	switch {
	case a.endedWithMachine(exit), !exit.StartedAt.IsZero() && lived > longRun:
		return false
	case c.State.Running == nil:
		return exit.ExitCode != 0
	}
	unstable := c.RestartCount >= crashRestarts && a.now.Sub(c.State.Running.StartedAt.Time) < stableAfter
	return unstable && (crashed(exit) || a.killedByProbe(exit) || lived < stableAfter)
}

// diesRepeatedly reports whether a container that may look well between its deaths has yet to outlive them.
// The pod's status is all the history that this needs, so every leader comes to the same result: from the
// second restart on, the length of the last run is the time between two deaths.
func (a circumstances) diesRepeatedly(c *corev1.ContainerStatus) bool {
	exit := lastExit(c)
	succeeded := c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
	if exit == nil || exit.StartedAt.IsZero() || succeeded || a.endedWithMachine(exit) {
		return false
	}
	lived := exit.FinishedAt.Sub(exit.StartedAt.Time)
	survived := a.now.Sub(exit.FinishedAt.Time)
	if exit.Reason == oomKilled {
		return c.RestartCount >= crashRestarts && lived < oomInterval && survived < max(3*lived, oomRecovery)
	}
	// A program that ignores SIGTERM is killed at each reboot, and then stays down for longer than a restart takes.
	rebooted := c.State.Running != nil && lived > longRun && c.State.Running.StartedAt.Sub(exit.FinishedAt.Time) > startGrace/4
	died := a.killedByProbe(exit) || (crashed(exit) && !rebooted)
	return died && c.RestartCount > crashRestarts && lived < crashInterval && survived < 3*lived
}

// readStopped finds a container that its own restartPolicy has left stopped in a pod that goes on.
// Such a pod never becomes ready, and no controller replaces it.
func (y *symptom) readStopped(p *corev1.Pod, now time.Time) {
	// In a new sandbox, containers that will restart also show their last exit until the first of them runs.
	goesOn := p.Spec.RestartPolicy == corev1.RestartPolicyAlways && !lastStart(p.Status.ContainerStatuses).IsZero()
	if !goesOn || y.stage > crashing || y.oom {
		return
	}
	for _, c := range p.Status.ContainerStatuses {
		exit := c.State.Terminated
		if exit == nil || now.Sub(exit.FinishedAt.Time) <= statusDelay || !mayStayStopped(p, c.Name) {
			continue
		}
		y.stage = crashing
		y.stopped = true
		y.container = c.Name
		y.detail = describeExit(&c, exit) + "; its own restartPolicy keeps it stopped, so the pod is not ready"
		return
	}
}

func mayStayStopped(p *corev1.Pod, container string) bool {
	return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		return c.Name == container && c.RestartPolicy != nil && *c.RestartPolicy != corev1.ContainerRestartPolicyAlways
	})
}

func livenessFailures(events []*corev1.Event) map[types.UID]time.Time {
	last := map[types.UID]time.Time{}
	for _, e := range events {
		if e.Reason == probeFailed && warningOf(e).cause == wire.CauseLivenessProbe {
			last[e.InvolvedObject.UID] = later(last[e.InvolvedObject.UID], e.LastTimestamp.Time)
		}
	}
	return last
}

const evictedRepeatedly = "Evicted repeatedly"

func (s *survey) countEviction(t *tally, p *corev1.Pod) {
	if p.Status.Reason != "Evicted" || s.now.Sub(lastChange(p)) > crashInterval {
		return
	}
	if t.current.uid == "" || t.current.uid == ownerOf(p.OwnerReferences) {
		t.evicted = append(t.evicted, p)
	}
}

// repeatedEviction returns a cause if a pod that came after an eviction was evicted too, as for a leak without a limit.
func (t *tally) repeatedEviction() *Cause {
	if len(t.evicted) < 2 {
		return nil
	}
	first := slices.MinFunc(t.evicted, func(a, b *corev1.Pod) int { return lastChange(a).Compare(lastChange(b)) })
	last := slices.MaxFunc(t.evicted, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	if lastChange(first).Sub(last.CreationTimestamp.Time) > statusDelay {
		return nil
	}
	return &Cause{
		Reason: evictedRepeatedly, Detail: fmt.Sprintf("%d pods in an hour: %s", len(t.evicted), input.Clip(last.Status.Message, maxDetail)),
		Remedy:   "raise its request and its limit of that resource, or make the program use less",
		Evidence: Evidence{Nature: Evictions},
	}
}

// endedByHand reports whether a pod without an owner is somebody's session, as of kubectl run -it or
// kubectl debug, or was interrupted. A shell exits with the code of its last command.
func (y *symptom) endedByHand(p *corev1.Pod) bool {
	if len(p.OwnerReferences) > 0 || (y.stage != ended && y.stage != crashing) {
		return false
	}
	session := slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		return c.StdinOnce || (y.ended && (c.Stdin || c.TTY))
	})
	interrupted := y.exitCode == exitInterrupt || (y.ended && y.exitCode == exitHangup)
	return session || (interrupted && p.Status.Reason == "")
}
