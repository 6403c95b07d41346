package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// featureFence tells the scheduler that such pods can come here.
	featureFence = "FencedPods"
)

var (
	// errNotWanted: the leader may be about to replace the pod.
	errNotWanted = errors.New("the pod is being deleted or is no longer assigned to this node")
	// errPredecessor: a pod that was deleted by force has left the cluster before it has ended here.
	errPredecessor = errors.New("the previous pod with this name is still running here and may write to the same volumes")
)

func isFenced(pod *corev1.Pod) bool { return pod.Annotations[wire.AnnotationFence] != "" }

// endUnfenced ends what an agent of an earlier version has started without a lease. The next
// pass starts it anew.
func (w *podWorker) endUnfenced(ctx context.Context, pod *corev1.Pod) time.Duration {
	if err := w.m.runtime.RemovePod(ctx, w.uid, grace(pod)); err != nil {
		w.m.logger.Warn("a pod is running without its fencing lease; retrying to kill it", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		return w.removal.next()
	}
	return time.Millisecond
}

// lease returns how long a new sandbox of the pod runs without being renewed, and since when,
// on CLOCK_BOOTTIME; zero for a pod without a fence.
//
// The order makes it safe. A majority has noted the heartbeat before the pod is looked up. If
// the leader marks the pod for replacement after that, it knows of this heartbeat when it
// looks for how long the machine has been silent.
func (w *podWorker) lease(ctx context.Context, pod *corev1.Pod) (lease, from time.Duration, err error) {
	if !isFenced(pod) {
		return 0, 0, nil
	}
	text := pod.Annotations[wire.AnnotationFence]
	if lease, err = time.ParseDuration(text); err != nil || lease <= 0 {
		return 0, 0, fmt.Errorf("annotation %s: %q is not a duration", wire.AnnotationFence, text)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if from, err = w.m.heard(ctx); err != nil {
		return 0, 0, err
	}
	now, err := w.lookUp(ctx, pod.Namespace, pod.Name)
	if err == nil && (now == nil || now.DeletionTimestamp != nil) {
		err = errNotWanted
	}
	return lease, from, err
}

// outlived returns errPredecessor while the pod would share its claims with the one before it.
// No lock file of a database helps: a process of another pod is not seen.
func (w *podWorker) outlived(ctx context.Context, pod *corev1.Pod) error {
	if !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil }) {
		return nil
	}
	for _, st := range w.m.runtime.Pods(ctx) {
		if st.Alive && st.UID != w.uid && st.Namespace == pod.Namespace && st.Name == pod.Name {
			return errPredecessor
		}
	}
	return nil
}
