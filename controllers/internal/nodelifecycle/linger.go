package nodelifecycle

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// lingerTime counts from the taint. Kubernetes taints a silent node 10 s later than we do, and then waits 300 s.
const lingerTime = 310 * time.Second

var (
	defaultEvictionGrace = config.Default().EvictionGrace
	unreachableTaint     = corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}
)

// whyLingers says why a taint evicts the pod only after lingerTime, or returns "". Our eviction is quicker than that of
// Kubernetes, which is a loss for a pod that has the only copy of some data, or that gets no successor anyway.
//
// Whoever has asked for a time gets it: the pod by its own toleration, and the operator by a shorter eviction grace.
func (n *pass) whyLingers(pod *corev1.Pod, node *corev1.Node, taint *corev1.Taint) string {
	grace := n.Config.EvictionGrace
	if !isReadinessTaint(taint) || grace < defaultEvictionGrace || grace >= lingerTime {
		return ""
	}
	if !podutil.Active(pod) || nodeutil.OutOfService(node) || n.hasOwnToleration(pod, taint) {
		return ""
	}
	if why := n.tiesOf(pod).Linger; why != "" {
		return why
	}
	owner := plan.ControllerOf(pod)
	switch {
	case owner == nil, resource.FenceAfter(pod) > 0:
		return ""
	case pinnedByOwner(n.World, pod, owner), !hasAlternative(n.volumes, pod, n.otherNodes(node.Name)):
		return "no other node can take its successor"
	case taint.Key == corev1.TaintNodeUnreachable && n.needsProofOfEnd(pod) && !n.storageReleases(pod, node):
		return "its successor cannot start while it may still run"
	}
	return ""
}

// hasOwnToleration asks the template too, because admission gives every pod a toleration for the eviction grace.
func (n *pass) hasOwnToleration(pod *corev1.Pod, taint *corev1.Taint) bool {
	if stay, forever := n.tolerationTime(pod, taint); forever || stay != n.Config.EvictionGrace {
		return true
	}
	owner := plan.ControllerOf(pod)
	if owner == nil {
		return false
	}
	template := templateOf(n.World, pod, owner)
	return template != nil && slices.ContainsFunc(template.Spec.Tolerations, func(t corev1.Toleration) bool {
		return t.ToleratesTaint(klog.Background(), taint, false)
	})
}

// storageReleases reports whether the pod's volumes can prove its end once it is evicted, without its node.
func (n *pass) storageReleases(pod *corev1.Pod, node *corev1.Node) bool {
	isReplicated := func(claim types.NamespacedName) bool { return n.volumes.Replicas(n.volumes.VolumeOf(claim)) != nil }
	return slices.ContainsFunc(volumeutil.ClaimsOf(pod), isReplicated) || n.detachReleases(pod, node)
}
