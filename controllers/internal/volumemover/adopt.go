package volumemover

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// adopt gives the claim a directory that the target node has already. That repeats a switch which a restored cluster
// has forgotten. The present volume is retained, and the agent creates no directory, so a wrong name costs no data.
func (m *move) adopt(name string) *plan.Change {
	source, claim := m.sources[0], m.claims[0]
	known := m.Volume(name)
	if err := m.checkAdoption(known); err != nil {
		return m.fail(err)
	}
	place := volumemove.Place{Node: m.To, Volume: name}
	c := (&plan.Change{}).IfExists(m.Node(m.To))
	if known == nil {
		m.Volumes[0].Target = name
		c.Create(m.adopted(m.newTarget(0)))
	} else {
		c.Update(known, m.adopted(known))
	}
	if name != source.Name {
		left := withoutMove(source)
		m.leave(left, volumemove.Switch{To: place})
		c.Update(source, left)
	}
	c.Update(claim, m.withVolume(claim, name))
	for _, pod := range (&group{pods: m.podsOf(m.claims)}).placed() {
		c.Delete(pod, m.Now)
	}
	m.announce(c, plan.Event{Reason: "Adopted", Message: fmt.Sprintf(
		"The claim now has %s. Volume %s on node %s is retained", place, source.Name, m.From)})
	return c
}

// checkAdoption takes the volume that has the directory's name, or nil.
func (m *move) checkAdoption(known *corev1.PersistentVolume) error {
	source, node := m.sources[0], m.Node(m.To)
	switch {
	case node == nil:
		return fmt.Errorf("node %s does not exist: see `sheepctl get nodes`", m.To)
	case m.View.RestoreUnconfirmed() && !m.targetHas(nodefeature.VolumeLabels):
		return fmt.Errorf("a pod from before the restore may still use the directory, and the agent of node %s is "+
			"too old to stop it: first run `sheepctl cluster confirm-restore`, and let that pod end", m.To)
	case source.DeletionTimestamp != nil || m.claims[0].DeletionTimestamp != nil:
		return errors.New("the claim or its volume is being deleted")
	case source.Annotations[replica.AnnotationConvert] != "":
		return errors.New("the claim is being copied into a replicated volume")
	case known == nil:
		return nil
	case known.Name == source.Name && m.From == m.To:
		return errors.New("the claim has that directory already")
	case known.Name == source.Name:
		return nil
	case !resource.IsLocalData(known) || resource.NodeOfVolume(known) != m.To:
		return fmt.Errorf("volume %s is no local volume of node %s: see `sheepctl describe pv %[1]s`", known.Name, m.To)
	case known.DeletionTimestamp != nil || known.Status.Phase != corev1.VolumeReleased:
		return fmt.Errorf("volume %s is in use, or is being deleted: see `sheepctl describe pv %[1]s`", known.Name)
	}
	return nil
}

// adopted returns a copy of a volume that is bound to the claim, and that its node has yet to check.
func (m *move) adopted(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	v = withoutMove(v)
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, handover.AnnotationVolumeState, string(handover.VolumeUnchecked))
	delete(v.Annotations, handover.AnnotationVolumeProblem)
	if resource.NodeOfVolume(v) != m.To { // a copy over SSH has kept the volume's name
		v.Spec.NodeAffinity = resource.OnNode(m.To)
		delete(v.Annotations, handover.AnnotationVolumeDirectory)
	}
	v.Spec.ClaimRef = volumeutil.ClaimRef(m.claims[0])
	v.Spec.PersistentVolumeReclaimPolicy = m.sources[0].Spec.PersistentVolumeReclaimPolicy
	m.setPhase(v, corev1.VolumeBound)
	return v
}
