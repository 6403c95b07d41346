package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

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
		last := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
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

// diesRepeatedly reports whether a container that may look well between its deaths has yet to outlive them.
// The pod's status is all the history that this needs, so every leader comes to the same result: from the
// second restart on, the length of the last run is the time between two deaths.
func diesRepeatedly(c *corev1.ContainerStatus, exit *corev1.ContainerStateTerminated, now, unalive time.Time) bool {
	succeeded := c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
	if exit == nil || exit.StartedAt.IsZero() || succeeded {
		return false
	}
	lived := exit.FinishedAt.Sub(exit.StartedAt.Time)
	survived := now.Sub(exit.FinishedAt.Time)
	if exit.Reason == oomKilled {
		return c.RestartCount >= crashRestarts && lived < oomInterval && survived < max(3*lived, oomRecovery)
	}
	// A program that ignores SIGTERM is killed at each reboot, and then stays down for longer than a restart takes.
	rebooted := c.State.Running != nil && lived > longRun && c.State.Running.StartedAt.Sub(exit.FinishedAt.Time) > startGrace/4
	killedByProbe := exit.FinishedAt.Sub(unalive) < eventLife // it may exit with any code then
	died := killedByProbe || (crashed(exit) && !rebooted)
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
		Reason: evictedRepeatedly, Detail: fmt.Sprintf("%d pods in an hour: %s", len(t.evicted), clip(last.Status.Message)),
		Remedy: "raise its request and its limit of that resource, or make the program use less",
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
