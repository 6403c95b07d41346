package eviction

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/podsize"
)

const (
	// memoryInterval is how often the memory of all pods is looked at.
	memoryInterval = 2 * time.Second
	// All pods together are to leave memoryReserveBytes bytes of their memory free. On a
	// small node it is less: the memory divided by memoryReserve.
	memoryReserveBytes, memoryReserve = 100 << 20, 20
	// If less than the memory divided by memoryLow is free when the kernel kills
	// a container for want of memory, the fault may be another pod's.
	memoryLow = 10
)

// memoryMonitor evicts the pod that takes the others' memory. The kernel does not
// help here: it kills processes, but the files that they wrote into memory stay, and
// then it kills whichever pod asks for a little memory next, again and again.
type memoryMonitor struct {
	*Manager
	lastCheck     time.Time // when the last look began; containers killed since then count
	cooldownUntil time.Time // no pod is evicted before: the files of the last one are being removed
}

func (w *memoryMonitor) check(ctx context.Context) {
	since, now := w.lastCheck, time.Now()
	w.lastCheck = now
	held, limit, err := w.cfg.Runtime.Memory("")
	if err != nil {
		w.logger.Warn("cannot check memory usage", "error", err)
		return
	}
	free := limit - held
	short := free < min(memoryReserveBytes, limit/memoryReserve) || free < limit/memoryLow && w.oomKilledSince(ctx, since)
	if !short || limit == 0 || now.Before(w.cooldownUntil) {
		return
	}
	var worst *corev1.Pod
	most := limit / memoryReserve // to evict a pod that has taken less would not help
	for uid, pod := range w.cfg.Pods.Running() {
		held, _, err := w.cfg.Runtime.Memory(uid)
		if err != nil {
			w.logger.Debug("cannot measure a pod's memory usage", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
		// After a pod was killed and made anew, its cgroup no longer counts the files
		// that it had written into memory. So they are measured as well.
		if beyond := max(held, w.cfg.Volumes.MemoryUsage(pod)) - MemoryRequest(pod); beyond > most {
			worst, most = pod, beyond
		}
	}
	if worst != nil {
		w.cooldownUntil = now.Add(GracePeriod + 10*time.Second)
		w.evictForPressure(corev1.NodeMemoryPressure, worst, fmt.Sprintf("the node's memory is nearly full, and this pod exceeds its memory request the most: by %s", bytesText(most)))
	}
}

// oomKilledSince tells whether the kernel has killed a container for memory since then.
func (w *memoryMonitor) oomKilledSince(ctx context.Context, since time.Time) bool {
	for _, pod := range w.cfg.Runtime.Pods(ctx) {
		for _, c := range pod.Containers {
			if c.OOMKilled && c.FinishedAt.After(since) {
				return true
			}
		}
	}
	return false
}

// MemoryRequest is what the pod was promised, in bytes.
func MemoryRequest(pod *corev1.Pod) int64 {
	requests := podsize.Requests(pod, podsize.Reported(pod))
	return requests.Memory().Value()
}
