package eviction

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	pidInterval = 5 * time.Second
	// Pods must leave their total PID limit divided by pidReserve free.
	pidReserve = 20
)

// pidMonitor evicts the pod with the most processes when pods have nearly used up their PIDs. Each
// container has a limit, but a few of them together reach the node's.
type pidMonitor struct{ *Manager }

func (w pidMonitor) check(context.Context) {
	used, limit, err := w.cfg.Runtime.PIDs("")
	if err != nil {
		w.logger.Warn("cannot check PID usage", "error", err)
		return
	}
	if limit-used >= limit/pidReserve {
		return
	}
	var worst *corev1.Pod
	var most, rest int64 // rest leaves out the pods that are already ending
	for uid, pod := range w.cfg.Pods.Running() {
		n, _, err := w.cfg.Runtime.PIDs(uid)
		if err != nil {
			w.logger.Debug("cannot count a pod's processes", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
		if rest += n; n > most {
			worst, most = pod, n
		}
	}
	if worst != nil && limit-rest < limit/pidReserve {
		w.evictForPressure(corev1.NodePIDPressure, signalPIDs, worst, fmt.Sprintf("the node is nearly out of PIDs, and this pod has the most processes and threads: %d", most))
	}
}
