// Package podrun marks the pods of `sheepctl run --from`.
//
// Such a pod has its template's labels in an annotation, which only NetworkPolicies read. So no Service, autoscaler,
// budget, controller or anti-affinity takes the pod for a replica.
package podrun

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// Label is "true" on the pod of a run. An admission policy that restricts labels can refuse it.
	Label = "shepherd.io/run"
	// annotationLabels has the template's labels, as in "app=web,tier=front".
	annotationLabels = "shepherd.io/policy-labels"
)

// Selector matches the pods of runs.
var Selector = labels.SelectorFromValidatedSet(labels.Set{Label: "true"})

// Is reports whether a pod is that of a run.
func Is(pod *corev1.Pod) bool { return pod.Labels[Label] == "true" }

// HideLabels makes a pod with its template's labels the pod of a run.
func HideLabels(pod *metav1.ObjectMeta) {
	metav1.SetMetaDataAnnotation(pod, annotationLabels, labels.Set(pod.Labels).String())
	pod.Labels = map[string]string{Label: "true"}
}

// PolicyLabels returns the labels by which NetworkPolicies select a pod. The caller must not change them.
func PolicyLabels(pod *corev1.Pod) labels.Set {
	if !Is(pod) {
		return pod.Labels
	}
	all, err := labels.ConvertSelectorToLabelsMap(pod.Annotations[annotationLabels])
	if err != nil {
		return pod.Labels // somebody has written the annotation by hand, and it names no labels
	}
	maps.Copy(all, pod.Labels)
	return all
}
