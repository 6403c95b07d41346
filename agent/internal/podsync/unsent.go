package podsync

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
)

// A program may exit as soon as its kernel has taken its last write, which can be megabytes ahead of the reader.
// So a pod's link stays while that data shrinks.
//
// Invariant: the pod gets no terminal phase before. With one, it would leave the peers of NetworkPolicies, and could
// be deleted without a grace period.

const (
	// stallTimeout is how long a pod waits for readers that seem to take nothing. A slow reader's kernel acknowledges
	// data in steps as large as its receive buffer. Linux begins with 128 KiB, which takes 8 s at 16 kB/s.
	stallTimeout = 10 * time.Second
	// The pause between two checks is a quarter of the time waited, within these limits.
	minUnsentPoll, maxUnsentPoll = 3 * time.Millisecond, 200 * time.Millisecond
	// unsentReportDelay spares a status update if only a delayed ACK is missing.
	unsentReportDelay = 100 * time.Millisecond
)

// awaitDelivery waits for the unsent data of a pod whose containers have stopped, until its grace period ends.
// If ctx ends first, the next call continues.
func (w *worker) awaitDelivery(ctx context.Context, pod *corev1.Pod, grace time.Duration) {
	if w.delivered {
		return
	}
	if w.stoppingSince.IsZero() {
		w.stoppingSince = time.Now()
	}
	began, deadline := time.Now(), w.stoppingSince.Add(grace)
	unsent, reported := w.unsent(pod, 1), false
	// stalled adds up only the planned pauses. Whatever holds this goroutine up may hold the reader up too.
	var stalled time.Duration
	for unsent > 0 {
		left := min(time.Until(deadline), stallTimeout-stalled)
		if left <= 0 {
			w.logger.Info("a pod ends with unsent data, so its readers get a reset",
				"pod", pod.Namespace+"/"+pod.Name, "bytes", unsent, "waited", time.Since(began).Round(time.Millisecond))
			break
		}
		if !reported && time.Since(began) >= unsentReportDelay { // Services must learn that it no longer serves
			r := w.report(ctx, pod)
			r.Terminated, reported = pod.DeletionTimestamp != nil, true
			w.cfg.Reporter.Set(r)
		}
		pause := min(max(time.Since(began)/4, minUnsentPoll), maxUnsentPoll, left)
		if !loop.Sleep(ctx, pause) {
			return
		}
		before := unsent
		stalled += pause
		if unsent = w.unsent(pod, before); unsent < before {
			stalled = 0
		}
	}
	w.delivered = true
}

// unsent returns the last count after an error. That looks like a reader that stalls, so the pod still ends.
func (w *worker) unsent(pod *corev1.Pod, last int64) int64 {
	bytes, err := w.cfg.Network.Unsent(w.uid)
	if err != nil {
		w.logger.Warn("cannot count a pod's unsent data, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		return last
	}
	return bytes
}
