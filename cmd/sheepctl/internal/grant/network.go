package grant

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// closingPolicy is the command that closes a namespace to the pods of others. The policy cannot be in the holder's
// namespace, where the role edit may delete it.
const closingPolicy = `sheepctl apply -n %s -f - <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: no-other-namespaces}
spec:
  podSelector: {}
  ingress:
  - from:
    - podSelector: {}
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
END
`

// warnOfNetwork names the namespaces in which a holder cannot run pods, and to whose pods the holder's own can connect.
func (m *Manager) warnOfNetwork(ctx context.Context, holder string, own bindings) error {
	namespaces, err := m.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	var sources []corev1.Namespace
	var others []string
	for _, n := range namespaces.Items {
		if own.in(n.Name).runCommands() {
			sources = append(sources, n)
		} else if !strings.HasPrefix(n.Name, "kube-") {
			others = append(others, n.Name)
		}
	}
	if len(sources) == 0 || len(others) == 0 {
		return nil
	}
	policies, err := m.Client.NetworkingV1().NetworkPolicies("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	var open []string
	for _, name := range others {
		if name == metav1.NamespaceDefault { // every cluster has it, and many leave it empty
			pods, err := m.Client.CoreV1().Pods(name).List(ctx, metav1.ListOptions{Limit: 1})
			if err != nil {
				return err
			}
			if len(pods.Items) == 0 {
				continue
			}
		}
		isolated, admitting := reach(policies.Items, name, sources)
		if len(admitting) > 0 {
			m.warn("%s can connect to pods in namespace %s, which its NetworkPolicy %s allows", holder, name, firstFew(admitting))
		}
		if !isolated {
			open = append(open, name)
		}
	}
	if len(open) == 0 {
		return nil
	}
	example := open[0]
	if len(open) > 1 {
		example = "NAMESPACE"
	}
	m.warn("%s can connect to the pods of other namespaces, such as their databases: %s. This policy closes a namespace to all but "+
		"its own pods, its sites and kube-system. Add rules for other clients, such as those of a NodePort or a LoadBalancer:",
		holder, firstFew(open))
	_, err = fmt.Fprintf(m.Warnings, closingPolicy, example)
	return err
}

// reach reports whether a policy isolates all pods of a namespace, and which policies admit the pods of some others.
// The holder chooses the labels of those pods.
func reach(policies []networkingv1.NetworkPolicy, namespace string, sources []corev1.Namespace) (isolated bool, admitting []string) {
	admitsPeer := func(peer networkingv1.NetworkPolicyPeer) bool {
		if peer.IPBlock != nil {
			return strings.HasSuffix(peer.IPBlock.CIDR, "/0") && len(peer.IPBlock.Except) == 0
		}
		selector, err := metav1.LabelSelectorAsSelector(peer.NamespaceSelector) // nil selects nothing
		return err == nil && slices.ContainsFunc(sources, func(n corev1.Namespace) bool { return selector.Matches(labels.Set(n.Labels)) })
	}
	admits := func(rule networkingv1.NetworkPolicyIngressRule) bool {
		return len(rule.From) == 0 || slices.ContainsFunc(rule.From, admitsPeer)
	}
	for _, p := range policies {
		if p.Namespace != namespace || !slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
			continue
		}
		selectsAll := len(p.Spec.PodSelector.MatchLabels)+len(p.Spec.PodSelector.MatchExpressions) == 0
		isolated = isolated || selectsAll
		if slices.ContainsFunc(p.Spec.Ingress, admits) {
			admitting = append(admitting, p.Name)
		}
	}
	return isolated, admitting
}
