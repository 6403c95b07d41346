package resource

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAcceptingCapacityKeepsExtendedResources(t *testing.T) {
	capacity, err := ParseCapacity("cpu=4,example.com/a=2,example.com/b=8")
	if err != nil {
		t.Fatal(err)
	}
	old := &corev1.Node{Status: corev1.NodeStatus{Capacity: capacity}}
	old.Annotations = map[string]string{AnnotationAccepted: "cpu=4"}
	node := old.DeepCopy()
	node.Annotations[AnnotationAccepted] = "example.com/b=4"
	acceptCapacity(node, old)
	const want = "cpu=4,example.com/a=2,example.com/b=4 cpu=4,example.com/b=4"
	if got := FormatCapacity(node.Status.Capacity) + " " + node.Annotations[AnnotationAccepted]; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
