package podsync

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/devices"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
)

// deviceAllocation is the state of the allocation for a pod's next sandbox.
type deviceAllocation struct {
	done    bool
	since   time.Time // of the first failure
	message string    // of the last event
}

// allocateDevices precedes each sandbox. It returns how long to wait after a failure, zero for success.
// A pod that cannot get its devices fails, so that its controller replaces it.
func (w *worker) allocateDevices(ctx context.Context, pod *corev1.Pod) time.Duration {
	if w.allocation.done {
		return 0
	}
	err := w.cfg.Devices.Allocate(ctx, pod)
	if err == nil {
		w.allocation.done = true
		return 0
	}
	if ctx.Err() != nil {
		return time.Millisecond
	}
	if w.allocation.since.IsZero() {
		w.allocation.since = time.Now()
	}
	if errors.Is(err, devices.ErrUnavailable) || time.Since(w.allocation.since) > devices.GracePeriod {
		w.rejection = podstatus.Rejection{Reason: "UnexpectedAdmissionError", Message: "Cannot allocate " + err.Error()}
		w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, w.rejection.Reason, "%s", w.rejection.Message)
		return time.Millisecond
	}
	if w.allocation.message != err.Error() {
		w.allocation.message = err.Error()
		w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "FailedDeviceAllocation", "Cannot allocate %v", err)
	}
	return configRetry
}

// warnOfMissingResources names the extended resources that the node knows nothing of. As under a
// kubelet the pod starts, because an external scheduler may manage them.
func (w *worker) warnOfMissingResources(pod *corev1.Pod) {
	for _, name := range devices.ExtendedResources(pod) {
		if _, advertised := w.m.advertised()[corev1.ResourceName(name)]; !advertised && !w.cfg.Devices.Manages(name) {
			w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "UnknownResource", "The pod starts without %s: no device plugin has registered it on this node", name)
		}
	}
}

// advertised returns the Node's extended resources that have no device plugin. For the others,
// allocation is the admission check.
func (m *Manager) advertised() corev1.ResourceList {
	out := corev1.ResourceList{}
	if m.cfg.Node == nil {
		return out
	}
	if node := m.cfg.Node(); node != nil {
		for name, amount := range node.Status.Capacity {
			if devices.IsExtended(string(name)) && !m.cfg.Devices.Manages(string(name)) {
				out[name] = amount
			}
		}
	}
	return out
}
