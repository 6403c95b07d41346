package findings

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// traceLocalClaim is for a pod that the scheduler has refused. It names the move that holds the pod back, or
// one that would let the pod run elsewhere.
func (v *verdict) traceLocalClaim(f *Finding, pod *corev1.Pod) {
	for _, claim := range claimsOf(pod) {
		c := byName(&v.claims, v.Claims)[claim]
		if c == nil || !outlives(claim, pod) {
			continue
		}
		bound := byName(&v.volumes, v.Volumes)[name{Name: c.Spec.VolumeName}]
		if bound == nil || !resource.IsLocalData(bound) {
			continue
		}
		if move := volumemove.Of(bound); move.BlocksPods() {
			f.Planned = v.clusterTime().Sub(move.Since) < maintenanceTime
			f.Remedy = fmt.Sprintf("wait until its claim %s has moved to node %s, "+
				"or run `sheepctl volume move %s --cancel`", claim.Name, move.To, claim)
		} else if len(v.nodes) > 1 {
			f.Remedy += fmt.Sprintf(". Its claim %s ties it to node %s: to run it on another node, run `%s`",
				claim.Name, resource.NodeOfVolume(bound), volumemove.Command(claim.String()))
		}
		return
	}
}
