package eviction

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/internal/podsize"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/reserve"
)

const (
	// memoryInterval is how often the memory usage of all pods is checked.
	memoryInterval = 2 * time.Second
	// Pods must leave memoryReserveBytes of their total limit free. On a small node it is less: the
	// limit divided by memoryReserve.
	memoryReserveBytes, memoryReserve = 100 << 20, 20
	// If less than the limit divided by memoryLow is free at an OOM kill, another pod may be the cause.
	memoryLow = 10
)

// memoryMonitor evicts the pod that causes memory pressure. The OOM killer is not enough: the tmpfs
// files of a killed process stay, and then it keeps killing whichever pod allocates next.
type memoryMonitor struct {
	*Manager
	lastCheck     time.Time // when the last check began; OOM kills since then count
	cooldownUntil time.Time // the files of the last evicted pod are being removed until then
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
	most := limit / memoryReserve // evicting a pod that uses less would not help
	for uid, pod := range w.cfg.Pods.Running() {
		held, _, err := w.cfg.Runtime.Memory(uid)
		if err != nil {
			w.logger.Debug("cannot measure a pod's memory usage", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
		// The cgroup of a recreated sandbox does not count the pod's older tmpfs files, so they are measured too.
		if beyond := max(held, w.cfg.Volumes.MemoryUsage(pod)) - MemoryRequest(pod); beyond > most {
			worst, most = pod, beyond
		}
	}
	if worst != nil {
		w.cooldownUntil = now.Add(GracePeriod + 10*time.Second)
		w.evictForPressure(corev1.NodeMemoryPressure, signalMemory, worst, fmt.Sprintf("the node's memory is nearly full, and this pod exceeds its memory request the most: by %s", bytesText(most)))
	}
}

// oomKilledSince reports whether a container was OOM-killed since then.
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

// GrantedMemory is the sum of the memory requests of the pods that the node has admitted and that
// have not ended, in bytes. It is reserve.Unknown unless the pods are listed.
func GrantedMemory(pods map[types.UID]*corev1.Pod, listed bool) (sum int64) {
	if !listed {
		return reserve.Unknown
	}
	for _, pod := range pods {
		if pod.Status.StartTime != nil && !podspec.IsTerminal(&pod.Status) {
			sum += MemoryRequest(pod)
		}
	}
	return sum
}

// MemoryRequest is the pod's allocated memory request, in bytes.
func MemoryRequest(pod *corev1.Pod) int64 {
	requests := podsize.Requests(pod, podsize.Reported(pod))
	return requests.Memory().Value()
}
