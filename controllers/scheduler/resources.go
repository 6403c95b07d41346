package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// scored are the resources whose free shares make the score. The pod slots keep
// pods without requests from piling up on one machine. They are the first ones of
// resources.
var scored = [...]corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourcePods}

// podSlots is the index of corev1.ResourcePods in scored.
const podSlots = 2

// resources numbers the names of resources, so that what nodes have and pods ask
// for can be compared without looking up names.
type resources struct {
	names  []corev1.ResourceName
	number map[corev1.ResourceName]int
}

func newResources() *resources {
	r := &resources{number: map[corev1.ResourceName]int{}}
	for _, name := range scored {
		r.indexOf(name)
	}
	return r
}

func (r *resources) indexOf(name corev1.ResourceName) int {
	i, known := r.number[name]
	if !known {
		i = len(r.names)
		r.number[name], r.names = i, append(r.names, name)
	}
	return i
}

// amount is how much of a resource a pod asks for.
type amount struct {
	resource int
	quantity float64
}

// amounts returns what a pod claims of a node: the sum of its containers or the
// largest init container, whichever is more, plus overhead, and a slot.
func (r *resources) amounts(pod *corev1.Pod) []amount {
	out := []amount{{podSlots, 1}}
	for name, quantity := range resource.PodRequests(pod) {
		if wanted := resource.Units(name, quantity); wanted > 0 && name != corev1.ResourcePods {
			out = append(out, amount{r.indexOf(name), wanted})
		}
	}
	slices.SortFunc(out, func(a, b amount) int { return a.resource - b.resource }) // so that equal pods have equal lists
	return out
}
