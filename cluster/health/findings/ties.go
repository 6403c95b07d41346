package findings

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

const (
	ifDisposable   = ". If the data is disposable, give the pod's template the annotation " + wire.AnnotationRebalance + `: "true"`
	hostPathRemedy = "keep the data in a claim, which can be backed up" + ifDisposable
	emptyDirRemedy = "keep the data in a claim, or run two replicas" + ifDisposable
)

// howToRelease is the remedy for the pods that may still run on a lost node.
func howToRelease(node string) string {
	return fmt.Sprintf("once the machine is off, release its pods with `sheepctl taint node %s %s=nodeshutdown:NoExecute`",
		node, corev1.TaintNodeOutOfService)
}

func (v *view) singleWriterRemedy(node string) string {
	remedy := "fence the pod with the annotation " + wire.AnnotationFence + ". Otherwise, " + howToRelease(node)
	if v.canReplicate() {
		return "use a replicated volume, or " + remedy
	}
	return remedy
}

// controllersByWorkload indexes the controllers.
func controllersByWorkload(v *view) map[nodeloss.Workload]*Controller {
	all := map[nodeloss.Workload]*Controller{}
	for _, c := range v.Controllers {
		all[nodeloss.Workload{Kind: c.Kind, Namespace: c.Metadata.Namespace, Name: c.Metadata.Name}] = c
	}
	return all
}

// controllerOf returns the controller of the pod's workload, or nil.
func (v *view) controllerOf(p *corev1.Pod) *Controller {
	w := v.workloads.Of(p)
	if w == nil {
		return nil
	}
	return v.controllers()[nodeloss.Workload{Kind: w.Kind, Namespace: w.Namespace, Name: w.Name}]
}

// tiesOf returns the ties that decide whether a pod waits for a lost node.
func (v *view) tiesOf(p *corev1.Pod) resource.Ties {
	var facts resource.PodFacts
	controller := v.controllerOf(p)
	if controller != nil {
		facts.Movable = workload.HasMovablePods(controller)
		desired := v.workloads.Of(p).Desired
		facts.Only = desired == 1 && controller.Kind != "Job" && controller.Kind != "CronJob"
		facts.Several = desired > 1 && controller.Kind != "DaemonSet"
		facts.DataNodes = resource.ParseDataNodes(controller.Metadata.Annotations[resource.AnnotationDataNodes])
	}
	facts.Claim = func(claimName string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		claim := name{Namespace: p.Namespace, Name: claimName}
		return byName(&v.claims, v.Claims)[claim], v.volumeOf(claim)
	}
	facts.Shares = func(claim string) bool { return v.shares(p, claim) }
	if n := v.nodeByName[p.Spec.NodeName]; n != nil {
		facts.StaleReports = !poddata.IsReportedBy(n.object)
	}
	ties := resource.TiesWith(p, facts)
	if controller != nil && workload.ForbidsOverlap(controller) {
		ties.Once = resource.OnceForCronJob
	}
	return ties
}

// shares reports whether the pod's node has recorded a claim as shared, or would do so if it were lost now.
func (v *view) shares(p *corev1.Pod, claim string) bool {
	if n := v.nodeByName[p.Spec.NodeName]; n != nil && wire.HealthOf(n.object) == wire.NodeDown {
		return resource.SharedAtLoss(n.object, p, claim)
	}
	return slices.ContainsFunc(v.usersOf(name{Namespace: p.Namespace, Name: claim}), func(peer *corev1.Pod) bool {
		return resource.SharesClaim(p, peer, claim)
	})
}

// usersOf returns the pods that have a node and use the claim.
func (v *view) usersOf(claim name) []*corev1.Pod {
	if v.claimUsers == nil {
		v.claimUsers = map[name][]*corev1.Pod{}
		for _, p := range v.Pods {
			if p.Spec.NodeName == "" {
				continue
			}
			for _, used := range claimsOf(p) {
				v.claimUsers[used] = append(v.claimUsers[used], p)
			}
		}
	}
	return v.claimUsers[claim]
}

// awaitsRelease reports whether a pod of a lost node gets a successor only when that node returns or is declared off.
func (v *view) awaitsRelease(p *corev1.Pod, ties resource.Ties) bool {
	if resource.FenceAfter(p) > 0 || v.isReplicated(p) {
		return false
	}
	owner := metav1.GetControllerOfNoCopy(p)
	inStatefulSet := owner != nil && owner.Kind == "StatefulSet"
	return inStatefulSet || ties.Once != "" || holdsSingleNodeDisk(v, p)
}

// holdsSingleNodeDisk reports whether the pod has a CSI volume that stays with a lost node.
func holdsSingleNodeDisk(v *view, p *corev1.Pod) bool {
	return slices.ContainsFunc(wire.PersistentClaims(p), func(claimName string) bool {
		claim := byName(&v.claims, v.Claims)[name{Namespace: p.Namespace, Name: claimName}]
		if claim == nil {
			return false
		}
		volume := byName(&v.volumes, v.Volumes)[name{Name: claim.Spec.VolumeName}]
		return volume != nil && volume.Spec.CSI != nil &&
			!slices.Contains(volume.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(volume.Spec.AccessModes, corev1.ReadOnlyMany)
	})
}

// costOfWaiting finds the pods that would wait for their machine, even if their workload has others elsewhere.
// It adds those workloads to named.
func costOfWaiting(v *view, c costs, named map[string]bool) {
	type placed struct{ node, subject string }
	seen := map[placed]bool{}
	for _, p := range v.Pods {
		owner := metav1.GetControllerOfNoCopy(p)
		if wire.PodFinished(p) || p.Spec.NodeName == "" || owner == nil || owner.Kind == "DaemonSet" {
			continue
		}
		if owner.Kind != "Job" && !slices.ContainsFunc(p.Spec.Volumes, outlivesItsPod) {
			continue // most pods end here, before their ties cost an allocation
		}
		ties := v.tiesOf(p)
		stays := ties.Stay != "" && p.DeletionTimestamp == nil
		if !stays && (ties.Once == "" || !v.awaitsRelease(p, ties)) {
			continue
		}
		at := placed{p.Spec.NodeName, v.ownerOf(p)}
		if seen[at] || (named[at.subject] && !stays) { // a set of members has its own account
			continue
		}
		seen[at] = true
		loss := Loss{Kind: "replica", Subject: at.subject, Lasting: true, Remedy: v.singleWriterRemedy(at.node),
			Message: fmt.Sprintf("%s gets no new pod until the machine returns or is declared off, because %s", at.subject, ties.Once)}
		if stays {
			loss.Kind, loss.Remedy = "volume", hostPathRemedy
			loss.Message = fmt.Sprintf("%s keeps its data in the hostPath %s of this machine, so its pod waits for the machine", at.subject, ties.HostPath)
		} else if owner.Kind == "Job" { // it cannot be fenced
			loss.Remedy = howToRelease(at.node)
		}
		c.record(at.node, loss)
	}
	for at := range seen {
		named[at.subject] = true
	}
}

func outlivesItsPod(v corev1.Volume) bool { return v.HostPath != nil || v.PersistentVolumeClaim != nil }

// besidesReturn says what else brings back a pod of a lost node. It continues a remedy.
func (v *view) besidesReturn(p *corev1.Pod) string {
	switch ties := v.tiesOf(p); {
	case ties.Stay != "" && p.DeletionTimestamp == nil:
		return fmt.Sprintf(". The pod %s waits for it, because %s. To give that data up, run `sheepctl annotate --overwrite pod %[1]s -n %[3]s %[4]s=true`",
			p.Name, ties.Stay, p.Namespace, wire.AnnotationRebalance)
	case v.awaitsRelease(p, ties) && !v.hasLocalClaim(p):
		return fmt.Sprintf(". The pod %s may still run there, so it is not replaced: %s", p.Name, howToRelease(p.Spec.NodeName))
	}
	return ", or wait until its pods are replaced on other nodes"
}

func (v *view) hasLocalClaim(p *corev1.Pod) bool {
	return slices.ContainsFunc(claimsOf(p), func(claim name) bool { return outlives(claim, p) && v.nodesOfClaims()[claim] != "" })
}
