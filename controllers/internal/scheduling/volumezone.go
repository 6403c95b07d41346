package scheduling

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// zoneLabels has the labels that tie a volume to zones or regions, each with its current name.
var zoneLabels = [...]struct{ key, current string }{
	{corev1.LabelTopologyZone, corev1.LabelTopologyZone},
	{corev1.LabelTopologyRegion, corev1.LabelTopologyRegion},
	{corev1.LabelFailureDomainBetaZone, corev1.LabelTopologyZone},
	{corev1.LabelFailureDomainBetaRegion, corev1.LabelTopologyRegion},
}

// isInZoneOf reports whether the node matches the volume's zoneLabels, which list values with "__" between them.
// A node without any of these labels matches, because its cluster may have one zone only.
func isInZoneOf(v *corev1.PersistentVolume, node *corev1.Node) bool {
	if len(v.Labels) == 0 {
		return true
	}
	hasAny, matches := false, true
	for _, label := range zoneLabels {
		value, has := node.Labels[label.key]
		hasAny = hasAny || has
		if !has {
			value = node.Labels[label.current]
		}
		if allowed := v.Labels[label.key]; allowed != "" && !slices.Contains(strings.Split(allowed, "__"), value) {
			matches = false
		}
	}
	return matches || !hasAny
}
