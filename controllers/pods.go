package controllers

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// finished reports whether the pod has run to its end.
func finished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// active reports whether the pod counts as a replica: it has not finished, and is not
// being deleted.
func active(pod *corev1.Pod) bool { return pod.DeletionTimestamp == nil && !finished(pod) }

// draftPod gives a new pod its defaults and identity, and returns its denial if it has one.
// Admission does the rest of what born does.
func (w *world) draftPod(pod *corev1.Pod) error {
	resource.ForObject(pod).Default(pod)
	resource.SetCreated(pod, resource.NewUID(w.rand), w.now)
	return w.denied(pod)
}

// podCondition returns the pod's condition of that type, or nil.
func podCondition(pod *corev1.Pod, kind corev1.PodConditionType) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == kind {
			return &pod.Status.Conditions[i]
		}
	}
	return nil
}

func ready(pod *corev1.Pod) bool {
	c := podCondition(pod, corev1.PodReady)
	return c != nil && c.Status == corev1.ConditionTrue
}

// podAvailable reports whether the pod has been ready for minReady. If it is ready, but
// not long enough yet, left is how long it still needs.
func (w *world) podAvailable(pod *corev1.Pod, minReady time.Duration) (yes bool, left time.Duration) {
	c := podCondition(pod, corev1.PodReady)
	if c == nil || c.Status != corev1.ConditionTrue {
		return false, 0
	}
	if minReady <= 0 {
		return true, 0
	}
	if c.LastTransitionTime.IsZero() {
		return false, 0
	}
	since := w.adjust(c.LastTransitionTime.Time)
	if since.Sub(w.now) > clockSlack { // its node's clock is ahead, so the pod's creation has to do
		since = w.adjust(pod.CreationTimestamp.Time)
	}
	left = since.Add(minReady).Sub(w.now)
	return left <= 0, max(left, 0)
}

// controllerOf returns the reference to the object's controller, or nil.
func controllerOf(obj metav1.Object) *metav1.OwnerReference { return metav1.GetControllerOfNoCopy(obj) }
