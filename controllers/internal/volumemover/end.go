package volumemover

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// finish is the one command that gives all targets to their claims, and releases the sources.
func (m *move) finish() *plan.Change {
	m.enter(volumemove.Done)
	c := (&plan.Change{}).IfExists(m.Node(m.To))
	for i, claim := range m.claims {
		source, target := m.sources[i], m.targets[i]

		bound := withoutMove(target)
		bound.Spec.ClaimRef = volumeutil.ClaimRef(claim)
		bound.Spec.PersistentVolumeReclaimPolicy = source.Spec.PersistentVolumeReclaimPolicy
		bound.Spec.Capacity = source.Spec.Capacity
		m.setPhase(bound, corev1.VolumeBound)
		resource.RecordCopy(bound, source, m.Now)

		original := m.recorded(source)
		m.leave(original, volumemove.Switch{To: volumemove.Place{Node: m.To, Volume: target.Name}, Copied: true})

		c.Update(target, bound).Update(source, original).Update(claim, m.withVolume(claim, target.Name))
		m.RecordEvent(c, claim, plan.Event{Source: eventSource, Reason: "Moved", Message: fmt.Sprintf(
			"The data is now in volume %s on node %s. Volume %s on node %s is retained",
			target.Name, m.To, source.Name, m.From)})
	}
	return c
}

// withVolume returns a copy of a claim that has a volume on the target node.
func (m *move) withVolume(claim *corev1.PersistentVolumeClaim, volume string) *corev1.PersistentVolumeClaim {
	moved := claim.DeepCopy()
	moved.Spec.VolumeName = volume
	if moved.Annotations[volumeutil.AnnotationSelectedNode] != "" {
		moved.Annotations[volumeutil.AnnotationSelectedNode] = m.To
	}
	return moved
}

// leave releases a volume whose claim gets another one.
func (m *move) leave(v *corev1.PersistentVolume, s volumemove.Switch) {
	s.Time = m.Timestamp().Time
	s.ReleasedAs = resource.NewUID(m.Rand)
	s.Release(v)
	m.setPhase(v, corev1.VolumeReleased)
}

// fail lets the pods start on the sources again. The targets were never used, so they are deleted.
func (m *move) fail(cause error) *plan.Change {
	if m.Phase == volumemove.Stopping {
		m.Abandoned = m.ID
	}
	m.Canceled = errors.Is(cause, errCanceled)
	m.NoImage = m.receiver.NoImage
	return m.failWith(cause, m.discard)
}

// failInDoubt is for a move that may have finished in a history which this state lacks. A target may then have later
// writes than its source. So the targets are retained, and a source that has its mark keeps it.
func (m *move) failInDoubt(cause error) *plan.Change {
	cause = fmt.Errorf("%w. The new volumes on node %s are retained, because pods may have used them", cause, m.To)
	return m.failWith(cause, func(c *plan.Change, i int) {
		kept := withoutMove(m.targets[i])
		kept.Spec.ClaimRef = &corev1.ObjectReference{
			APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: m.Namespace, Name: m.Volumes[i].Claim,
		}
		m.release(kept)
		c.Update(m.targets[i], kept)
	})
}

func (m *move) failWith(cause error, endTarget func(c *plan.Change, i int)) *plan.Change {
	m.enter(volumemove.Failed)
	m.Error = cause.Error()
	c := m.end(endTarget)
	m.announce(c, plan.Event{Reason: "MoveFailed", Warning: true,
		Message: fmt.Sprintf("The claim stays on node %s: %v", m.From, cause)})
	return c
}

// end writes the last record to the sources, and calls endTarget for each target that exists.
func (m *move) end(endTarget func(c *plan.Change, i int)) *plan.Change {
	c := &plan.Change{}
	for i, source := range m.sources {
		if source != nil {
			c.Update(source, m.recorded(source))
		}
		if m.targets[i] != nil {
			endTarget(c, i)
		} else if name := m.Volumes[i].Target; name != "" && m.Volume(name) == nil {
			c.IfAbsent(volumeKey(name)) // or it would stay without a move
		}
	}
	return c
}

// discard deletes a target with its data, unless an administrator has taken it for something else.
func (m *move) discard(c *plan.Change, i int) {
	target := m.targets[i]
	updated := withoutMove(target)
	if m.isReserved(i) && target.DeletionTimestamp == nil {
		updated.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		c.Delete(updated, m.Now)
		return
	}
	c.Update(target, updated)
}

// release keeps a volume and its data, and lets no claim have it.
func (m *move) release(v *corev1.PersistentVolume) {
	v.Spec.ClaimRef.UID = resource.NewUID(m.Rand) // that of no claim
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	m.setPhase(v, corev1.VolumeReleased)
}

func (m *move) setPhase(v *corev1.PersistentVolume, phase corev1.PersistentVolumePhase) {
	v.Status = corev1.PersistentVolumeStatus{Phase: phase, LastPhaseTransitionTime: new(m.Timestamp())}
}

func withoutMove(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	v = v.DeepCopy()
	delete(v.Annotations, volumemove.AnnotationRequest)
	delete(v.Annotations, volumemove.AnnotationMove)
	delete(v.Annotations, volumemove.AnnotationReport)
	delete(v.Annotations, volumemove.AnnotationSwitch)
	(volumemove.WaitChoice | volumemove.WaitSetAside).End().Apply(v)
	return v
}
