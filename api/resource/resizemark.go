package resource

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

// ResizePrefix begins the name of a node's resize mark. Each resize of a pod on the node changes
// the mark, and each binding by the scheduler requires the revision that it read. So no binding is
// applied that was planned with a pod's earlier size.
const ResizePrefix = "resize/"

// ResizeKey is the key of a node's resize mark.
func ResizeKey(node string) fsm.Key { return reservation(ResizePrefix + node) }

// MarkResize returns the operations that go with a pod's resize. Resizes do not conflict with each other.
func MarkResize(v *fsm.View, pod *corev1.Pod) []fsm.Op {
	if v.Get(fsm.Key{Resource: "nodes", Name: pod.Spec.NodeName}) == nil {
		return nil
	}
	op := fsm.Op{Verb: fsm.Create, Key: ResizeKey(pod.Spec.NodeName), UID: string(pod.UID), Data: fmt.Appendf(nil, "%s/%d", pod.UID, pod.Generation)}
	if mark := v.Get(op.Key); mark != nil {
		op.Verb, op.UID = fsm.Update, mark.UID
	}
	return []fsm.Op{op}
}

// NoResize is the precondition that no pod on the node is resized after the view.
func NoResize(v *fsm.View, node string) fsm.Precondition {
	mark := v.Get(ResizeKey(node))
	if mark == nil {
		return fsm.Precondition{Key: ResizeKey(node), Absent: true}
	}
	return fsm.Precondition{Key: mark.Key, UID: mark.UID, Revision: mark.Modified}
}
