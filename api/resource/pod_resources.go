package resource

import corev1 "k8s.io/api/core/v1"

// QOSClass returns the quality of service class of a pod by its own cpu and memory, or else by
// its containers'.
func QOSClass(spec *corev1.PodSpec) corev1.PodQOSClass { return qosClass(spec) }

// PodRequests is what a pod takes of its node. During a resize that is the largest of the desired,
// allocated and applied requests; the desired ones of an infeasible resize do not count.
func PodRequests(pod *corev1.Pod) corev1.ResourceList { return podRequests(pod) }

// RequestsChanged reports whether a change of the pod's status has changed its PodRequests.
func RequestsChanged(a, b *corev1.Pod) bool { return requestsChanged(a, b) }
