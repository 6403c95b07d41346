package podstatus

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
)

// The reason and message of a pod that a node shutdown has failed, in the kubelet's words.
const (
	ShutdownReason  = "Terminated"
	ShutdownMessage = "Pod was terminated in response to imminent node shutdown."
)

func (r *Report) conditions(out *corev1.PodStatus) {
	completed := out.Phase == corev1.PodSucceeded
	var unready, uninitialized []string
	for i := range r.Pod.Spec.InitContainers {
		c := &r.Pod.Spec.InitContainers[i]
		s := out.InitContainerStatuses[i]
		sidecar := wire.IsSidecar(c)
		if sidecar && !*s.Started || !sidecar && !s.Ready {
			uninitialized = append(uninitialized, c.Name)
		}
		if sidecar && !s.Ready {
			unready = append(unready, c.Name)
		}
	}
	for i := range r.Pod.Spec.Containers {
		name := r.Pod.Spec.Containers[i].Name
		at := slices.IndexFunc(out.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == name })
		if !out.ContainerStatuses[at].Ready {
			unready = append(unready, name)
		}
	}
	ready := condition{corev1.ContainersReady, len(unready) == 0, "ContainersNotReady", fmt.Sprintf("containers with unready status: %s", list(unready))}
	init := condition{corev1.PodInitialized, r.Plan.Initialized || completed, "ContainersNotInitialized", fmt.Sprintf("containers with incomplete status: %s", list(uninitialized))}
	switch {
	case completed:
		ready = condition{corev1.ContainersReady, false, "PodCompleted", ""}
		init.reason, init.message = "PodCompleted", ""
	case out.Phase == corev1.PodFailed:
		ready = condition{corev1.ContainersReady, false, "PodFailed", ""}
	case r.Succeeded: // its Job counts it now, so that no drain or deadline fails it while its data still flows
		ready = condition{corev1.ContainersReady, false, "PodCompleted", ""}
	}
	pod := ready
	pod.kind = corev1.PodReady
	if pod.ok {
		if missing := r.missingGates(out.Conditions); len(missing) > 0 {
			pod = condition{corev1.PodReady, false, "ReadinessGatesNotReady", strings.Join(missing, ", ")}
		}
	}
	for _, c := range []condition{
		{kind: corev1.PodReadyToStartContainers, ok: r.HasSandbox}, init, pod, ready, {kind: corev1.PodScheduled, ok: true},
	} {
		c.set(out, r.Now, r.Pod.Generation)
	}
	r.addRestartCondition(out)
}

// addRestartCondition sets AllContainersRestarting. A pod has that condition from its first such restart on.
func (r *Report) addRestartCondition(out *corev1.PodStatus) {
	restarting := false
	for _, c := range r.Containers {
		restarting = restarting || c.View.Superseded
	}
	had := slices.ContainsFunc(out.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.AllContainersRestarting })
	if restarting || had {
		c := condition{kind: corev1.AllContainersRestarting, ok: restarting && !wire.PhaseFinished(out.Phase)}
		c.set(out, r.Now, r.Pod.Generation)
	}
}

// addDataReports never takes back that a volume has data.
func (r *Report) addDataReports(out *corev1.PodStatus) {
	for _, volume := range slices.Sorted(maps.Keys(r.HasData)) {
		hasData := r.HasData[volume] || poddata.Reported(out, volume) == corev1.ConditionTrue
		(&condition{kind: poddata.ConditionType(volume), ok: hasData}).set(out, cmp.Or(r.DataSince[volume], r.Now), r.Pod.Generation)
	}
}

// missingGates says of each readiness gate that is not True why, in the kubelet's words.
func (r *Report) missingGates(conditions []corev1.PodCondition) []string {
	var missing []string
	for _, g := range r.Pod.Spec.ReadinessGates {
		at := slices.IndexFunc(conditions, func(c corev1.PodCondition) bool { return c.Type == g.ConditionType })
		if at < 0 {
			missing = append(missing, fmt.Sprintf("corresponding condition of pod readiness gate %q does not exist.", g.ConditionType))
		} else if status := conditions[at].Status; status != corev1.ConditionTrue {
			missing = append(missing, fmt.Sprintf(`the status of pod readiness gate %q is not "True", but %s`, g.ConditionType, status))
		}
	}
	return missing
}

func list(names []string) string { return "[" + strings.Join(names, " ") + "]" }

// condition is one of the pod's conditions; reason and message are shown only
// while it is false, or for a completed pod.
type condition struct {
	kind            corev1.PodConditionType
	ok              bool
	reason, message string
}

func (c *condition) set(out *corev1.PodStatus, now time.Time, generation int64) {
	fresh := corev1.PodCondition{Type: c.kind, Status: corev1.ConditionFalse, Reason: c.reason, Message: c.message, ObservedGeneration: generation}
	if c.ok {
		fresh.Status = corev1.ConditionTrue
		if c.reason != "PodCompleted" {
			fresh.Reason, fresh.Message = "", ""
		}
	}
	fresh.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
	for i := range out.Conditions {
		if old := &out.Conditions[i]; old.Type == c.kind {
			fresh.LastProbeTime = old.LastProbeTime
			if old.Status == fresh.Status && !old.LastTransitionTime.IsZero() {
				fresh.LastTransitionTime = old.LastTransitionTime
			}
			*old = fresh
			return
		}
	}
	out.Conditions = append(out.Conditions, fresh)
}

// markDisruption lets a Job's podFailurePolicy tell a shutdown from a failure of its program.
func (r *Report) markDisruption(out *corev1.PodStatus) {
	if r.FailReason != ShutdownReason {
		return
	}
	(&condition{kind: corev1.DisruptionTarget, ok: true}).set(out, r.Now, r.Pod.Generation)
	for i := range out.Conditions {
		if c := &out.Conditions[i]; c.Type == corev1.DisruptionTarget {
			c.Reason, c.Message = corev1.PodReasonTerminationByKubelet, ShutdownMessage
		}
	}
}
