package resource

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/fsm"
)

// PrepareForResize makes n the pod o with n's resources and resize policies, and validates the
// change. The caller owns n.
func PrepareForResize(n, o *corev1.Pod) field.ErrorList {
	requested, managed := n.Spec, n.ManagedFields
	o.DeepCopyInto(n)
	n.Spec.Resources, n.ManagedFields = requested.Resources, managed
	errs := slices.Concat(podspec.ResizeContainers(&n.Spec, requested.InitContainers, true), podspec.ResizeContainers(&n.Spec, requested.Containers, false))
	podKind.PrepareForUpdate(n, o)
	errs = append(errs, podspec.ValidateResize(n, o)...)
	if invalid := podKind.Validate(n); len(invalid) > 0 {
		invalid, _ = validate.Ratchet(invalid, podKind.Validate(o))
		errs = append(errs, invalid...)
	}
	return errs
}

var errResize = errors.New("cannot resize")

// CheckResize checks a resized pod against its node and its LimitRanges. See Refused.
func CheckResize(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	node, bound, err := Get[*corev1.Node](d, v, "nodes", "", pod.Spec.NodeName)
	if err != nil {
		return err
	}
	if bound && nodefeature.Outdated(node) {
		return fmt.Errorf("%w: node %s has %s", errResize, node.Name, nodefeature.OutdatedAgent)
	}
	// The status is the only record of the old size.
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if s.State.Running != nil && s.Resources == nil {
			return fmt.Errorf("%w: node %s has not reported the resources of container %s; try again when its status has them", errResize, pod.Spec.NodeName, s.Name)
		}
	}
	items, err := limitsOf(d, v, pod.Namespace)
	if err != nil {
		return err
	}
	return checkLimits(items, pod)
}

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
