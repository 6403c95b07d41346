package deploy

import (
	"fmt"
	"net"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	nodesPath      = "/api/v1/nodes"
	podsPath       = "/api/v1/pods"
	volumesPath    = "/api/v1/persistentvolumes"
	secretsPath    = "/api/v1/namespaces/kube-system/secrets"
	configMapsPath = "/api/v1/namespaces/kube-system/configmaps"
)

func podsIn(namespace string) string { return "/api/v1/namespaces/" + namespace + "/pods" }

func nameOf(p *corev1.Pod) string { return p.Namespace + "/" + p.Name }

func isReady(node corev1.Node) bool {
	return wire.HealthOf(&node) != wire.NodeDown
}

func healthyVoters(members ...wire.Member) error {
	for _, m := range members {
		if !m.Healthy {
			return fmt.Errorf("server %s is not healthy: %s", m.Name, m.Detail)
		}
		if m.Role == wire.RoleNonvoter {
			return fmt.Errorf("server %s is not a voter yet", m.Name)
		}
	}
	return nil
}

func internalIP(n corev1.Node) string {
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			return a.Address
		}
	}
	return ""
}

func addressesOf(node *corev1.Node) (addresses []string) {
	for _, a := range wire.AddressesOf(node) {
		if a.Type == corev1.NodeInternalIP || a.Type == corev1.NodeExternalIP {
			addresses = append(addresses, a.Address)
		}
	}
	return addresses
}

func claims(pod corev1.Pod, v corev1.PersistentVolume) bool {
	ref := v.Spec.ClaimRef
	return ref != nil && ref.Namespace == pod.Namespace && slices.Contains(wire.PersistentClaims(&pod), ref.Name)
}

// claimsOn names the claims whose volumes exist only on the node, or the volumes that have none.
func claimsOn(node string, volumes []corev1.PersistentVolume) (names []string) {
	for _, v := range volumes {
		switch ref := v.Spec.ClaimRef; {
		case !pinnedTo(node, v), isOriginal(&v), volumemove.IsIncoming(&v): // no claim needs those
		case ref != nil:
			names = append(names, ref.Namespace+"/"+ref.Name)
		default:
			names = append(names, v.Name)
		}
	}
	return names
}

// ownerOf is "" for a pod that is meant to end.
func ownerOf(p *corev1.Pod) string {
	owner := metav1.GetControllerOf(p)
	if owner == nil {
		return "Pod " + nameOf(p)
	}
	if owner.Kind == "Job" {
		return ""
	}
	return owner.Kind + " " + p.Namespace + "/" + owner.Name
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // members have valid addresses
	return host
}

// pinnedTo accepts any key, because node-local CSI drivers have topology keys of their own.
func pinnedTo(node string, v corev1.PersistentVolume) bool {
	a := v.Spec.NodeAffinity
	return a != nil && a.Required != nil && len(a.Required.NodeSelectorTerms) == 1 &&
		slices.ContainsFunc(a.Required.NodeSelectorTerms[0].MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
			return r.Operator == corev1.NodeSelectorOpIn && slices.Equal(r.Values, []string{node})
		})
}

// isOriginal includes the original of a move that a restore has repeated. Its node refuses it, or has erased it.
func isOriginal(v *corev1.PersistentVolume) bool {
	return volumemove.IsOriginal(v) || volumemove.SwitchOf(v) != nil && handover.VolumeStateOf(v.Annotations).Blocks()
}

// unchangedSince reports whether the pod is among the earlier ones, and has started no container since.
func unchangedSince(earlier []corev1.Pod, pod *corev1.Pod) bool {
	starts := func(p *corev1.Pod) (times []int64) {
		for _, s := range p.Status.ContainerStatuses {
			if s.State.Running != nil {
				times = append(times, s.State.Running.StartedAt.Unix())
			}
		}
		return times
	}
	return slices.ContainsFunc(earlier, func(old corev1.Pod) bool {
		return old.UID == pod.UID && slices.Equal(starts(&old), starts(pod))
	})
}

// isImmutable reports whether a move failed because the servers are of an earlier release.
func isImmutable(err error) bool { return apierrors.IsInvalid(err) }
