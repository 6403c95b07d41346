package attachdetach

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// grantsOf returns more than one grant only after a manual change.
func grantsOf(sources []*corev1.PersistentVolume) (grants []volumeutil.MountGrant) {
	for _, source := range sources {
		if g := volumeutil.GrantOf(source); g != "" && !slices.Contains(grants, g) {
			grants = append(grants, g)
		}
	}
	return grants
}

// grant gives the volume to a user's node. It writes all PersistentVolumes of the volume, so of
// two such commands only one is applied.
func (v *csiVolume) grant(u volumeUser) *plan.Change {
	node := u.pod.Spec.NodeName
	c := (&plan.Change{}).IfUnchanged(u.pod).IfExists(v.Node(node))
	v.replaceGrant(c, "", volumeutil.MountGrant(fmt.Sprintf("%s/%d.%s", node, v.View.Epoch(), u.source.ResourceVersion)))
	return c
}

// replaceGrant changes the PersistentVolumes that have the grant from. The empty grant is none.
func (v *csiVolume) replaceGrant(c *plan.Change, from, to volumeutil.MountGrant) {
	for _, source := range v.sources {
		if volumeutil.GrantOf(source) != from {
			c.IfUnchanged(source)
			continue
		}
		updated := source.DeepCopy()
		delete(updated.Annotations, annotationOutOfService)
		delete(updated.Annotations, wire.AnnotationMountGrant)
		if to != "" {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, wire.AnnotationMountGrant, string(to))
		}
		c.Update(source, updated)
	}
}

// syncGrant is syncAttachment for a mount grant.
func (v *csiVolume) syncGrant(g volumeutil.MountGrant) string {
	node, epoch := g.Parse()
	revoke := func(c *plan.Change) { v.replaceGrant(c, g, "") }
	granting := v.sources[slices.IndexFunc(v.sources, func(source *corev1.PersistentVolume) bool { return volumeutil.GrantOf(source) == g })]
	access := nodeAccess{node: node, epoch: epoch, granted: true, subject: v.sources[0], storedIn: granting, end: revoke}
	c := &plan.Change{}
	switch {
	case !v.singleNode(): // its access modes have changed
		revoke(c)
		v.plan.Add(c)
		return ""
	case v.recordTaint(access):
		return ""
	case len(v.activeOn(node)) == 0:
		return v.detach(access)
	case len(v.grants) == 1 && slices.ContainsFunc(v.sources, func(source *corev1.PersistentVolume) bool { return volumeutil.GrantOf(source) == "" }):
		v.replaceGrant(c, "", g) // a new PersistentVolume with the same handle
		v.plan.Add(c)
	}
	return usedOn(node)
}
