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

	// capacityTolerance is the fraction by which a node may grow without approval: a new kernel or
	// firmware can leave a little more memory than the one before.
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

// LimitCapacity clamps the capacity that an agent reports to the accepted capacity. The caller owns
// node. before is the stored Node, or nil for a new one. The first capacity that a node reports is
// accepted. A larger one is recorded in AnnotationReported until an administrator accepts it.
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
	clampNode(node, accepted)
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
		size := maps.Clone(reportedCapacity(node))
		maps.DeleteFunc(size, func(name corev1.ResourceName, _ resource.Quantity) bool { return resourcelist.IsHugePages(name) })
		if len(size) > 0 {
			return size, nil
		}
	}
	return nil, nil
}

// reportedCapacity returns status.capacity, or status.allocatable if that is empty.
func reportedCapacity(node *corev1.Node) corev1.ResourceList {
	if len(node.Status.Capacity) == 0 {
		return node.Status.Allocatable
	}
	return node.Status.Capacity
}

// acceptCapacity applies an administrator's change of AnnotationAccepted. Resources that it does not
// name keep their accepted amount. A reduction takes effect at once, without a new report from the
// agent.
func acceptCapacity(n, o *corev1.Node) {
	text := n.Annotations[AnnotationAccepted]
	if text == "" || text == o.Annotations[AnnotationAccepted] {
		return
	}
	accepted, err := ParseCapacity(text)
	if err != nil {
		return // validation rejects it
	}
	before, err := acceptedCapacity(o)
	if err != nil {
		before = nil // the old value does not parse, so nothing of it is kept
	}
	for name, quantity := range before {
		if _, ok := accepted[name]; !ok {
			accepted[name] = quantity
		}
	}
	n.Annotations[AnnotationAccepted] = FormatCapacity(accepted)
	for name, quantity := range o.Status.Capacity { // an administrator or a device plugin has added these
		if _, named := accepted[name]; !named && !resourcelist.IsNative(name) {
			accepted[name] = quantity
		}
	}
	clampNode(n, accepted)
}

// clampNode lowers the status of node to the accepted capacity. The caller owns the node's annotations.
func clampNode(node *corev1.Node, accepted corev1.ResourceList) {
	reported := FormatCapacity(reportedCapacity(node))
	delete(node.Annotations, AnnotationReported)
	more := clampList(node.Status.Capacity, accepted)
	if clampList(node.Status.Allocatable, accepted) || more {
		node.Annotations[AnnotationReported] = reported
	}
}

// clampList lowers list to accepted, and reports whether it changed anything.
func clampList(list, accepted corev1.ResourceList) (more bool) {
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
