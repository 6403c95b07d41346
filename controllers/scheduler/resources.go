package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// scored are the resources that count in the score. They are the first ones of resources.
var scored = [...]corev1.ResourceName{
	cpu: corev1.ResourceCPU, memory: corev1.ResourceMemory, podSlots: corev1.ResourcePods,
	assumedCPU: resource.AssumedCPU, assumedMemory: resource.AssumedMemory,
}

// These are the indexes in scored. A node has no limit for the last two.
const (
	cpu = iota
	memory
	podSlots
	assumedCPU
	assumedMemory
)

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
// largest init container, whichever is more, plus overhead, a slot, and its assumed use.
func (r *resources) amounts(pod *corev1.Pod) []amount {
	out := append(make([]amount, 0, 3), amount{podSlots, 1})
	moreCPU, moreMemory := resource.AssumedUse(pod)
	for _, a := range [...]amount{{assumedCPU, moreCPU}, {assumedMemory, moreMemory}} {
		if a.quantity > 0 {
			out = append(out, a)
		}
	}
	for name, quantity := range resource.PodRequests(pod) {
		if wanted := resource.Units(name, quantity); wanted > 0 && name != corev1.ResourcePods {
			out = append(out, amount{r.indexOf(name), wanted})
		}
	}
	slices.SortFunc(out, func(a, b amount) int { return a.resource - b.resource }) // so that equal pods have equal lists
	return out
}
