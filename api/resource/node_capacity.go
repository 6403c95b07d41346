package resource

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// AnnotationAccepted is [wire.AnnotationAcceptedCapacity].
	AnnotationAccepted = wire.AnnotationAcceptedCapacity
	// AnnotationReported is [wire.AnnotationReportedCapacity].
	AnnotationReported = wire.AnnotationReportedCapacity

	// capacityTolerance is the share by which a machine may grow unasked: a new
	// kernel or firmware leaves a little more memory than the one before.
	capacityTolerance = 1.0 / 16
)

// FormatCapacity writes a list as "cpu=4,memory=16Gi", in alphabetical order.
func FormatCapacity(list corev1.ResourceList) string {
	parts := make([]string, 0, len(list))
	for _, name := range slices.Sorted(maps.Keys(list)) {
		quantity := list[name]
		parts = append(parts, string(name)+"="+quantity.String())
	}
	return strings.Join(parts, ",")
}

// ParseCapacity reads what FormatCapacity writes.
func ParseCapacity(text string) (corev1.ResourceList, error) {
	list := corev1.ResourceList{}
	for part := range strings.SplitSeq(text, ",") {
		name, value, ok := strings.Cut(strings.TrimSpace(part), "=")
		quantity, err := resource.ParseQuantity(value)
		if !ok || name == "" || err != nil || quantity.Sign() < 0 {
			return nil, fmt.Errorf("%q is not a valid capacity; example: cpu=4,memory=16Gi,pods=110", part)
		}
		list[corev1.ResourceName(name)] = quantity
	}
	return list, nil
}

// LimitCapacity counts the size that an agent reports in node, which is the
// caller's own, up to what was accepted for that node. before is the Node as it
// is stored, nil for a new one. The first size that is known of a node is
// accepted. What is more stands in AnnotationReported until it is accepted too.
func LimitCapacity(before, node *corev1.Node) error {
	accepted, err := acceptedCapacity(before, node)
	if err != nil || len(accepted) == 0 {
		return err
	}
	annotations := maps.Clone(node.Annotations)
	if annotations == nil {
		annotations = map[string]string{}
	}
	node.Annotations = annotations
	if annotations[AnnotationAccepted] == "" {
		annotations[AnnotationAccepted] = FormatCapacity(accepted)
	}
	limitNode(node, accepted)
	return nil
}

// acceptedCapacity returns the accepted size of a node: that of the first of the given
// versions which has the annotation. If none has it (the Node is new, or older than the
// annotation) it is the first size that one of them reports. Versions may be nil.
func acceptedCapacity(nodes ...*corev1.Node) (corev1.ResourceList, error) {
	for _, node := range nodes {
		if node == nil {
			continue
		}
		if text := node.Annotations[AnnotationAccepted]; text != "" {
			list, err := ParseCapacity(text)
			if err != nil {
				err = fmt.Errorf("annotation %s: %w", AnnotationAccepted, err)
			}
			return list, err
		}
		size := maps.Clone(sizeOf(node))
		maps.DeleteFunc(size, func(name corev1.ResourceName, _ resource.Quantity) bool { return resourcelist.IsHugePages(name) })
		if len(size) > 0 {
			return size, nil
		}
	}
	return nil, nil
}

// sizeOf is the capacity; without one, what can be allocated is the size.
func sizeOf(node *corev1.Node) corev1.ResourceList {
	if len(node.Status.Capacity) == 0 {
		return node.Status.Allocatable
	}
	return node.Status.Capacity
}

// acceptCapacity follows an administrator who accepts another size: what is not
// named stays as it was accepted, and less counts at once, whether or not the
// agent reports again.
func acceptCapacity(n, o *corev1.Node) {
	text := n.Annotations[AnnotationAccepted]
	if text == "" || text == o.Annotations[AnnotationAccepted] {
		return
	}
	accepted, err := ParseCapacity(text)
	if err != nil {
		return // validation refuses it
	}
	before, err := acceptedCapacity(o)
	if err != nil {
		before = nil // it was no size: nothing of it stays
	}
	for name, quantity := range before {
		if _, ok := accepted[name]; !ok {
			accepted[name] = quantity
		}
	}
	n.Annotations[AnnotationAccepted] = FormatCapacity(accepted)
	limitNode(n, accepted)
}

// limitNode lowers the status of node, whose annotations are the caller's own, to
// what is accepted.
func limitNode(node *corev1.Node, accepted corev1.ResourceList) {
	reported := FormatCapacity(sizeOf(node))
	delete(node.Annotations, AnnotationReported)
	more := limitList(node.Status.Capacity, accepted)
	if limitList(node.Status.Allocatable, accepted) || more {
		node.Annotations[AnnotationReported] = reported
	}
}

// limitList lowers list to accepted and says whether there was more.
func limitList(list, accepted corev1.ResourceList) (more bool) {
	for name, quantity := range list {
		limit, ok := accepted[name]
		if !ok && resourcelist.IsHugePages(name) { // they are a part of the memory
			limit, ok = accepted[corev1.ResourceMemory]
		}
		switch {
		case !ok && !quantity.IsZero():
			delete(list, name)
		case quantity.AsApproximateFloat64() > limit.AsApproximateFloat64()*(1+capacityTolerance):
			list[name] = limit
		default:
			continue
		}
		more = true
	}
	return more
}
