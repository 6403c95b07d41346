package succession

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Role is what administrators have made of a node. It has nothing that describes the machine or its health.
type Role struct {
	Labels map[string]string `json:"labels,omitempty"`
	Taints []corev1.Taint    `json:"taints,omitempty"`
	// Ingress is the mark of an ingress node, or nil.
	Ingress *string `json:"ingress,omitempty"`
}

// RoleOf leaves out the labels that CSI drivers, a cloud provider or hardware discovery set for each machine.
func RoleOf(node *corev1.Node, drivers []storagev1.CSINode) Role {
	var foreign []string
	for _, n := range drivers {
		for _, driver := range n.Spec.Drivers {
			if n.Name == node.Name {
				foreign = append(foreign, driver.TopologyKeys...)
			}
		}
	}
	if node.Spec.ProviderID != "" {
		foreign = append(foreign, corev1.LabelInstanceTypeStable, corev1.LabelTopologyZone, corev1.LabelTopologyRegion,
			corev1.LabelInstanceType, corev1.LabelFailureDomainBetaZone, corev1.LabelFailureDomainBetaRegion)
	}
	if _, given := node.Annotations[wire.AnnotationControlPlane]; given { // the successor gets it if it has a server
		foreign = append(foreign, wire.LabelControlPlane)
	}
	role := Role{Labels: map[string]string{}}
	for key, value := range node.Labels {
		if !wire.IsMachineLabel(key) && !slices.Contains(foreign, key) && !strings.HasPrefix(key, "feature.node.kubernetes.io/") {
			role.Labels[key] = value
		}
	}
	for _, taint := range node.Spec.Taints {
		domain, _, _ := strings.Cut(taint.Key, "/")
		if !slices.Contains([]string{"node.kubernetes.io", "node.cloudprovider.kubernetes.io", "shepherd.io"}, domain) {
			role.Taints = append(role.Taints, taint)
		}
	}
	if mark, chosen := node.Annotations[wire.AnnotationIngressNode]; chosen {
		role.Ingress = &mark
	}
	return role
}

// Patch is a merge patch that adds the role to a Node. What the Node has already wins. The patch
// fails if the Node has changed, because it replaces the list of taints.
func (r Role) Patch(node *corev1.Node) map[string]any {
	labels, annotations, taints := map[string]string{}, map[string]string{}, slices.Clone(node.Spec.Taints)
	for key, value := range r.Labels {
		if _, has := node.Labels[key]; !has {
			labels[key] = value
		}
	}
	for _, taint := range r.Taints {
		if !slices.ContainsFunc(taints, func(own corev1.Taint) bool { return own.MatchTaint(&taint) }) {
			taints = append(taints, taint)
		}
	}
	if _, has := node.Annotations[wire.AnnotationIngressNode]; !has && r.Ingress != nil {
		annotations[wire.AnnotationIngressNode] = *r.Ingress
	}
	metadata := map[string]any{"labels": labels, "annotations": annotations}
	if len(taints) == len(node.Spec.Taints) {
		return map[string]any{"metadata": metadata}
	}
	metadata["resourceVersion"] = node.ResourceVersion
	return map[string]any{"metadata": metadata, "spec": map[string]any{"taints": taints}}
}

// Parts lists the role for a person.
func (r Role) Parts() (parts []string) {
	for key, value := range r.Labels {
		parts = append(parts, "label "+key+"="+value)
	}
	slices.Sort(parts)
	for _, taint := range r.Taints {
		parts = append(parts, "taint "+taint.ToString())
	}
	if r.Ingress != nil {
		parts = append(parts, "the ingress proxy")
	}
	return parts
}
