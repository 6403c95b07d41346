package resource

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
)

// These names stand for the results of AssumedUse among a node's sums. No real resource can have such a name.
const (
	AssumedCPU    corev1.ResourceName = "assumed cpu"
	AssumedMemory corev1.ResourceName = "assumed memory"
)

// assumedRequests are the values of kube-scheduler.
var assumedRequests = corev1.ResourceList{
	corev1.ResourceCPU:    apiresource.MustParse("100m"),
	corev1.ResourceMemory: apiresource.MustParse("200Mi"),
}

// AssumedUse returns what the scheduler adds to a pod's requests for the containers that have none, in Units.
// It counts when nodes are ranked, so that such pods do not pile up. It never keeps a pod off a node.
func AssumedUse(pod *corev1.Pod) (cpu, memory float64) {
	spec := &pod.Spec
	if !slices.ContainsFunc(spec.Containers, lacksRequest) && !slices.ContainsFunc(spec.InitContainers, lacksRequest) {
		return 0, 0
	}
	extra := func(name corev1.ResourceName) (sum float64) {
		for i := range spec.Containers {
			if _, isStated := spec.Containers[i].Resources.Requests[name]; !isStated {
				sum += Units(name, assumedRequests[name])
			}
		}
		return sum
	}
	if len(spec.InitContainers) > 0 || spec.Resources != nil { // the total is no plain sum, and costs several maps
		stated := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
		all := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{NonMissingContainerRequests: assumedRequests})
		extra = func(name corev1.ResourceName) float64 { return Units(name, all[name]) - Units(name, stated[name]) }
	}
	return extra(corev1.ResourceCPU), extra(corev1.ResourceMemory)
}

func lacksRequest(c corev1.Container) bool {
	_, hasCPU := c.Resources.Requests[corev1.ResourceCPU]
	_, hasMemory := c.Resources.Requests[corev1.ResourceMemory]
	return !hasCPU || !hasMemory
}
