package resource

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/wire"
)

var nodeKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("Node"), Resource: "nodes", Singular: "node",
		ShortNames: []string{"no"}, UnconditionalUpdate: true,
		Subresources: []Subresource{{Name: "proxy", GVK: corev1.SchemeGroupVersion.WithKind("NodeProxyOptions"), Verbs: []string{"get"}}},
	},
	func() *corev1.Node { return &corev1.Node{} },
	func() runtime.Object { return &corev1.NodeList{} },
	strategy[*corev1.Node]{
		name:     apivalidation.NameIsDNSSubdomain,
		defaults: defaultNode,
		// A node's status is kept on creation: agents register with it.
		setStatus:            func(dst, src *corev1.Node) { dst.Status = src.Status },
		update:               acceptCapacity,
		validate:             validateNode,
		validateUpdate:       validateNodeUpdate,
		validateStatusUpdate: func(n, _ *corev1.Node) field.ErrorList { return validateNodeStatus(n) },
		fields: func(n *corev1.Node) fields.Set {
			return fields.Set{"spec.unschedulable": fmt.Sprint(n.Spec.Unschedulable)}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Status", "string", "The status of the node"),
			table.Column("Roles", "string", "The roles of the node"),
			table.AgeColumn,
			table.Column("Version", "string", corev1.NodeSystemInfo{}.SwaggerDoc()["kubeletVersion"]),
			table.WideColumn("Internal-IP", "string", corev1.NodeStatus{}.SwaggerDoc()["addresses"]),
			table.WideColumn("External-IP", "string", corev1.NodeStatus{}.SwaggerDoc()["addresses"]),
			table.WideColumn("OS-Image", "string", corev1.NodeSystemInfo{}.SwaggerDoc()["osImage"]),
			table.WideColumn("Kernel-Version", "string", corev1.NodeSystemInfo{}.SwaggerDoc()["kernelVersion"]),
			table.WideColumn("Container-Runtime", "string", corev1.NodeSystemInfo{}.SwaggerDoc()["containerRuntimeVersion"]),
			table.WideColumn("Pods-Reached", "string", "How other nodes reach the pods of the node"),
		},
		row: nodeRow,
	},
)

// defaultNode sets the allocatable resources to the capacity where the node reports none.
func defaultNode(n *corev1.Node) {
	if len(n.Status.Allocatable) == 0 && n.Status.Capacity != nil {
		n.Status.Allocatable = n.Status.Capacity.DeepCopy()
	}
	resourcelist.Round(n.Status.Capacity)
	resourcelist.Round(n.Status.Allocatable)
	if n.Spec.PodCIDR != "" && len(n.Spec.PodCIDRs) == 0 {
		n.Spec.PodCIDRs = []string{n.Spec.PodCIDR}
	}
	if n.Spec.PodCIDR == "" && len(n.Spec.PodCIDRs) > 0 {
		n.Spec.PodCIDR = n.Spec.PodCIDRs[0]
	}
}

const (
	nodeRolePrefix = "node-role.kubernetes.io/"
	nodeRoleLabel  = "kubernetes.io/role"
)

func nodeRow(n *corev1.Node, now time.Time) []any {
	status := "Unknown"
	for _, c := range n.Status.Conditions {
		if c.Type != corev1.NodeReady {
			continue
		}
		status = "NotReady"
		if c.Status == corev1.ConditionTrue {
			status = "Ready"
			if wire.VerdictOf(n) != wire.Reachable {
				status = string(wire.Unreachable)
			}
		}
	}
	if n.Spec.Unschedulable {
		status += ",SchedulingDisabled"
	}
	info := n.Status.NodeInfo
	return []any{
		n.Name, status, table.OrNone(strings.Join(nodeRoles(n), ",")), table.Age(n.CreationTimestamp, now), info.KubeletVersion,
		table.OrNone(nodeAddress(n, corev1.NodeInternalIP)), table.OrNone(nodeAddress(n, corev1.NodeExternalIP)),
		table.OrUnknown(info.OSImage), table.OrUnknown(info.KernelVersion), table.OrUnknown(info.ContainerRuntimeVersion),
		podRouteCell(n.Annotations[AnnotationTunnel]),
	}
}

// AnnotationTunnel is [wire.AnnotationTunnel].
const AnnotationTunnel = wire.AnnotationTunnel

// podRouteCell describes the value of AnnotationTunnel for the Pods-Reached column.
func podRouteCell(tunnel string) string {
	network, rest, _ := strings.Cut(strings.TrimPrefix(tunnel, "network="), ",")
	prefix, err := netip.ParsePrefix(network)
	switch {
	case tunnel == "":
		return "directly"
	case rest == "":
		return "from " + network + " only"
	case err == nil && wire.IsPublicIP(prefix.Addr()):
		return "by WireGuard, or directly from " + network + " until that works"
	}
	return "directly from " + network + ", else by WireGuard"
}

func nodeRoles(n *corev1.Node) []string {
	var roles []string
	for key, value := range n.Labels {
		if role, ok := strings.CutPrefix(key, nodeRolePrefix); ok && role != "" {
			roles = append(roles, role)
		} else if key == nodeRoleLabel && value != "" {
			roles = append(roles, value)
		}
	}
	slices.Sort(roles)
	return slices.Compact(roles)
}

func nodeAddress(n *corev1.Node, t corev1.NodeAddressType) string {
	for _, a := range n.Status.Addresses {
		if a.Type == t {
			return a.Address
		}
	}
	return ""
}

func validateNode(n *corev1.Node) field.ErrorList {
	errs := validateTaints(n.Spec.Taints, specPath.Child("taints"))
	errs = append(errs, validateNodeStatus(n)...)
	if text, ok := n.Annotations[AnnotationAccepted]; ok {
		if _, err := ParseCapacity(text); err != nil {
			errs = append(errs, field.Invalid(metadataPath.Child("annotations").Key(AnnotationAccepted), text, err.Error()))
		}
	}
	cidrs := specPath.Child("podCIDRs")
	if len(n.Spec.PodCIDRs) == 0 {
		return errs
	}
	if n.Spec.PodCIDRs[0] != n.Spec.PodCIDR {
		errs = append(errs, field.Invalid(cidrs.Index(0), n.Spec.PodCIDRs[0], "must match `podCIDR`"))
	}
	for i, cidr := range n.Spec.PodCIDRs {
		errs = append(errs, validation.IsValidCIDRForLegacyField(cidrs.Index(i), cidr, false, nil)...)
	}
	const maxPodCIDRs = 2
	if len(n.Spec.PodCIDRs) > maxPodCIDRs {
		errs = append(errs, field.Invalid(cidrs, n.Spec.PodCIDRs, "may specify no more than one CIDR for each IP family"))
	}
	return errs
}

func validateTaints(taints []corev1.Taint, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	type taintKey struct {
		key    string
		effect corev1.TaintEffect
	}
	seen := sets.New[taintKey]()
	for i, t := range taints {
		at := path.Index(i)
		errs = append(errs, metav1validation.ValidateLabelName(t.Key, at.Child("key"))...)
		errs = append(errs, validate.Invalid(t.Value, validation.IsValidLabelValue(t.Value), at.Child("value"))...)
		if t.Effect == "" {
			errs = append(errs, field.Required(at.Child("effect"), ""))
		} else {
			errs = append(errs, validate.OneOf(t.Effect, podspec.TaintEffects, at.Child("effect"))...)
		}
		key := taintKey{t.Key, t.Effect}
		if seen.Has(key) {
			errs = append(errs, field.Duplicate(at, t).WithOrigin("taints must be unique by key and effect pair"))
		}
		seen.Insert(key)
	}
	return errs
}

// validateNodeStatus checks what a node reports about itself.
func validateNodeStatus(n *corev1.Node) field.ErrorList {
	status := field.NewPath("status")
	errs := resourcelist.Validate(n.Status.Capacity, status.Child("capacity"))
	errs = append(errs, resourcelist.Validate(n.Status.Allocatable, status.Child("allocatable"))...)
	addresses := sets.New[corev1.NodeAddress]()
	for i, a := range n.Status.Addresses {
		if addresses.Has(a) {
			errs = append(errs, field.Duplicate(status.Child("addresses").Index(i), a))
		}
		addresses.Insert(a)
	}
	conditions := sets.New[corev1.NodeConditionType]()
	for i, c := range n.Status.Conditions {
		at := status.Child("conditions").Index(i)
		if c.Type == "" {
			errs = append(errs, field.Required(at.Child("type"), ""))
		} else if conditions.Has(c.Type) {
			errs = append(errs, field.Duplicate(at.Child("type"), c.Type))
		}
		conditions.Insert(c.Type)
	}
	return errs
}

func validateNodeUpdate(n, o *corev1.Node) field.ErrorList {
	var errs field.ErrorList
	if len(o.Spec.PodCIDRs) > 0 && !sets.New(n.Spec.PodCIDRs...).Equal(sets.New(o.Spec.PodCIDRs...)) {
		errs = append(errs, field.Forbidden(specPath.Child("podCIDRs"), "node updates may not change podCIDR except from \"\" to valid"))
	}
	if o.Spec.ProviderID != "" && n.Spec.ProviderID != o.Spec.ProviderID {
		errs = append(errs, field.Forbidden(specPath.Child("providerID"), "node updates may not change providerID except from \"\" to valid"))
	}
	return errs
}

// ControlPlaneLabelKey exists in a cluster whose servers' nodes get wire.LabelControlPlane. Clusters that began with
// v0.11.0 or earlier lack the key, because a new label would move their pods.
var ControlPlaneLabelKey = reservation("controlplanelabel/given")
