package controllers

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// mountGrant takes the place of the VolumeAttachment for a single-node volume whose driver has
// attachRequired: false. It is NODE/EPOCH.REVISION, so no two grants are equal, and an agent can
// tell that the volume has been elsewhere.
type mountGrant string

func (g mountGrant) parse() (node, epoch string) {
	node, serial, _ := strings.Cut(string(g), "/")
	epoch, _, _ = strings.Cut(serial, ".")
	return node, epoch
}

func (g mountGrant) node() string {
	node, _ := g.parse()
	return node
}

func grantOf(source *corev1.PersistentVolume) mountGrant {
	return mountGrant(source.Annotations[wire.AnnotationMountGrant])
}

// grantsOf returns more than one grant only after a manual change.
func grantsOf(sources []*corev1.PersistentVolume) (grants []mountGrant) {
	for _, source := range sources {
		if g := grantOf(source); g != "" && !slices.Contains(grants, g) {
			grants = append(grants, g)
		}
	}
	return grants
}

// grant gives the volume to a user's node. It writes all PersistentVolumes of the volume, so of
// two such commands only one is applied.
func (v *csiVolume) grant(u volumeUser) *change {
	node := u.pod.Spec.NodeName
	c := (&change{}).same(u.pod).exists(v.node(node))
	v.replaceGrant(c, "", mountGrant(fmt.Sprintf("%s/%d.%s", node, v.view.Epoch(), u.source.ResourceVersion)))
	return c
}

// replaceGrant changes the PersistentVolumes that have the grant from. The empty grant is none.
func (v *csiVolume) replaceGrant(c *change, from, to mountGrant) {
	for _, source := range v.sources {
		if grantOf(source) != from {
			c.same(source)
			continue
		}
		updated := source.DeepCopy()
		delete(updated.Annotations, annotationOutOfService)
		if delete(updated.Annotations, wire.AnnotationMountGrant); to != "" {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, wire.AnnotationMountGrant, string(to))
		}
		c.update(source, updated)
	}
}

// followGrant is follow for a grant.
func (v *csiVolume) followGrant(g mountGrant) string {
	node, epoch := g.parse()
	revoke := func(c *change) { v.replaceGrant(c, g, "") }
	holder := v.sources[slices.IndexFunc(v.sources, func(source *corev1.PersistentVolume) bool { return grantOf(source) == g })]
	access := nodeAccess{node: node, epoch: epoch, granted: true, subject: v.sources[0], holder: holder, end: revoke}
	c := &change{}
	switch {
	case !v.singleNode(): // its access modes have changed
		revoke(c)
		v.plan.add(c)
		return ""
	case v.recordTaint(access):
		return ""
	case len(v.activeOn(node)) == 0:
		return v.withdraw(access)
	case len(v.grants) == 1 && slices.ContainsFunc(v.sources, func(source *corev1.PersistentVolume) bool { return grantOf(source) == "" }):
		v.replaceGrant(c, "", g) // a new PersistentVolume with the same handle
		v.plan.add(c)
	}
	return usedOn(node)
}
