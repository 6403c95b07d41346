package findings

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
)

// checkControlPlaneLabel reports the workloads that fit no node only because wire.LabelControlPlane is missing, as in a
// cluster that began with v0.11.0. Such a DaemonSet has no pod, and reports success.
func checkControlPlaneLabel(v *view, out *results) {
	reported := map[nodeloss.Workload]bool{}
	check := func(w nodeloss.Workload, spec *corev1.PodSpec) {
		if value, needed := neededControlPlaneLabel(v.Nodes, spec); needed && !reported[w] {
			reported[w] = true
			label := wire.LabelControlPlane + "=" + value
			out.aboutOwner(w).variant("control-plane").add(Warning,
				"it runs only on nodes with the label "+label+", and no node has that", controlPlaneRemedy(v, label))
		}
	}
	for _, c := range v.Controllers {
		if spec := c.Spec.Template.Spec.Placement; spec != nil && c.Kind == "DaemonSet" {
			check(nodeloss.Workload{Kind: c.Kind, Namespace: c.Metadata.Namespace, Name: c.Metadata.Name}, spec)
		}
	}
	for _, pod := range v.Pods {
		if pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil {
			check(v.ownerOfPod(pod), &pod.Spec)
		}
	}
}

// neededControlPlaneLabel returns the value with which the label would let a pod match a node, if none matches now.
func neededControlPlaneLabel(nodes []*corev1.Node, spec *corev1.PodSpec) (value string, needed bool) {
	value, selected := selectedControlPlaneLabel(spec)
	if !selected {
		return "", false
	}
	required := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: *spec})
	matches := func(node *corev1.Node) bool {
		ok, err := required.Match(node)
		return ok && err == nil
	}
	wouldMatch := func(node *corev1.Node) bool {
		labeled := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node.Name, Labels: maps.Clone(node.Labels)}}
		metav1.SetMetaDataLabel(&labeled.ObjectMeta, wire.LabelControlPlane, value)
		return matches(labeled)
	}
	return value, !slices.ContainsFunc(nodes, matches) && slices.ContainsFunc(nodes, wouldMatch)
}

// selectedControlPlaneLabel returns the first value of the label that a pod requires. k3s uses "true", and kubeadm "".
func selectedControlPlaneLabel(spec *corev1.PodSpec) (value string, selected bool) {
	if value, selected := spec.NodeSelector[wire.LabelControlPlane]; selected {
		return value, true
	}
	if spec.Affinity == nil || spec.Affinity.NodeAffinity == nil {
		return "", false
	}
	required := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	if required == nil {
		return "", false
	}
	for _, term := range required.NodeSelectorTerms {
		for _, r := range term.MatchExpressions {
			switch {
			case r.Key != wire.LabelControlPlane:
			case r.Operator == corev1.NodeSelectorOpExists:
				return "", true
			case r.Operator == corev1.NodeSelectorOpIn && len(r.Values) > 0:
				// A tenant chooses this text, and it goes into a command.
				return r.Values[0], len(validation.IsValidLabelValue(r.Values[0])) == 0
			}
		}
	}
	return "", false
}

func controlPlaneRemedy(v *view, label string) string {
	var names []string
	for _, node := range v.Nodes {
		if slices.ContainsFunc(v.servers, func(s *server) bool { return runsOn(&s.Member, node) }) {
			names = append(names, node.Name)
		}
	}
	if len(names) == 0 {
		return "no node is known to have a server, so choose the nodes for it: sheepctl label node NODE --overwrite " + label
	}
	slices.Sort(names)
	return "label the nodes that have a server: sheepctl label node " + strings.Join(names, " ") + " --overwrite " + label
}

// runsOn reports whether a server has the node's name, or one of its addresses.
func runsOn(server *wire.Member, node *corev1.Node) bool {
	address, err := netip.ParseAddrPort(server.Address)
	isServers := func(a corev1.NodeAddress) bool { return err == nil && a.Address == address.Addr().Unmap().String() }
	return server.Name == node.Name || slices.ContainsFunc(wire.AddressesOf(node), isServers)
}
