package volumemover

import (
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	quantity "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// adoption is the request for a directory, in a pass.
type adoption struct {
	*move
	request volumemove.Request
	source  *corev1.PersistentVolume
	claim   *corev1.PersistentVolumeClaim
	// known is the volume that has the directory's name, or nil.
	known *corev1.PersistentVolume
}

func (a *adoption) waits() bool { return volumemove.WaitOf(a.source).Has(volumemove.WaitRequested) }

func (a *adoption) isAutomatic() bool {
	return a.waits() || strings.HasPrefix(a.request.ID, volumemove.RestorePrefix)
}

// adopt gives the claim a directory that the target node has already. That repeats a switch which a restored cluster
// has forgotten. The present volume is retained, and the agent creates no directory, so a wrong name costs no data.
func (m *move) adopt(request volumemove.Request) *plan.Change {
	a := &adoption{move: m, request: request, source: m.sources[0], claim: m.claims[0], known: m.Volume(request.Adopt)}
	if err := a.check(); err != nil {
		return m.fail(err)
	}
	v, err := a.volume()
	if err != nil {
		return m.fail(err)
	}
	a.bind(v)
	c := (&plan.Change{}).IfExists(m.Node(m.To))
	if a.known == nil {
		c.Create(v)
	} else {
		c.Update(a.known, v)
	}
	if v.Name != a.source.Name {
		c.Update(a.source, a.released(resource.PlaceOf(v)))
	}
	bound := m.withVolume(a.claim, v.Name)
	if class := v.Spec.StorageClassName; class != a.source.Spec.StorageClassName {
		bound.Spec.StorageClassName = &class
		delete(bound.Annotations, corev1.BetaStorageClassAnnotation)
	}
	c.Update(a.claim, bound)
	for _, pod := range (&group{pods: m.podsOf(m.claims)}).placed() {
		c.Delete(pod, m.Now)
	}
	message := fmt.Sprintf("The claim now has %s. Volume %s on node %s is retained", resource.PlaceOf(v), a.source.Name, m.From)
	if a.waits() {
		message = fmt.Sprintf("The pods wait for a choice of their data. Volume %s is retained", a.source.Name)
	}
	m.announce(c, plan.Event{Reason: "Adopted", Message: message})
	return c
}

func (a *adoption) check() error {
	known, isReplicated := a.known, a.request.Peer != ""
	mayBeInUse := a.View.RestoreUnconfirmed() && !a.waits()
	switch {
	case a.Node(a.To) == nil:
		return fmt.Errorf("node %s does not exist: see `sheepctl get nodes`", a.To)
	case mayBeInUse && !nodefeature.SupportedAgent(a.Node(a.To)):
		return fmt.Errorf("a pod from before the restore may still use the directory, and the agent of node %s is "+
			"too old to stop it: first run `sheepctl cluster confirm-restore`, and let that pod end", a.To)
	case a.source.DeletionTimestamp != nil || a.claim.DeletionTimestamp != nil:
		return errors.New("the claim or its volume is being deleted")
	case a.source.Annotations[replica.AnnotationConvert] != "":
		return errors.New("the claim is being copied into a replicated volume")
	case known == nil:
		return nil
	case replica.Is(known) != isReplicated:
		return fmt.Errorf("volume %s is of another class: see `sheepctl describe pv %[1]s`", known.Name)
	case known.Name == a.source.Name && a.isInPlace():
		return errors.New("the claim has that directory already")
	case known.Name == a.source.Name:
		return nil
	case !isReplicated && !resource.IsLocalData(known):
		return fmt.Errorf("volume %s is no local volume of node %s: see `sheepctl describe pv %[1]s`", known.Name, a.To)
	case !isReplicated && resource.NodeOfVolume(known) != a.To && !isNamesake(known, a.claim):
		return fmt.Errorf("volume %s is no local volume of node %s: see `sheepctl describe pv %[1]s`", known.Name, a.To)
	case known.DeletionTimestamp != nil || known.Status.Phase != corev1.VolumeReleased:
		return fmt.Errorf("volume %s is in use, or is being deleted: see `sheepctl describe pv %[1]s`", known.Name)
	}
	return nil
}

// isInPlace reports whether the known volume has the nodes of the request.
func (a *adoption) isInPlace() bool {
	if r := a.Replicas(a.known); r != nil {
		return r.On(a.To) != nil && r.On(a.request.Peer) != nil
	}
	return resource.NodeOfVolume(a.known) == a.To
}

// isNamesake reports whether a volume has served a claim of this name. A restore may have filled it on another node.
func isNamesake(v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	ref := v.Spec.ClaimRef
	return ref != nil && ref.Namespace == claim.Namespace && ref.Name == claim.Name
}

// volume returns the directory's volume, which its nodes have yet to check.
func (a *adoption) volume() (*corev1.PersistentVolume, error) {
	if a.request.Peer != "" {
		return a.replicatedVolume()
	}
	v := a.known
	if v == nil {
		a.Volumes[0].Target = a.request.Adopt
		v = a.newTarget(0)
	}
	v = withoutMove(v)
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, handover.AnnotationVolumeState, string(handover.VolumeUnchecked))
	delete(v.Annotations, handover.AnnotationVolumeProblem)
	if resource.NodeOfVolume(v) != a.To { // a fill or a copy over SSH has kept the volume's name
		v.Spec.NodeAffinity = resource.OnNode(a.To)
		delete(v.Annotations, handover.AnnotationVolumeDirectory)
	}
	if a.known == nil && a.hasReplicatedClass() && !a.waits() { // a restore's volume had not been converted yet
		v.Annotations[replica.AnnotationConvert] = v.Spec.Capacity.Storage().String()
	}
	return v, nil
}

func (a *adoption) hasReplicatedClass() bool {
	class := a.Class(a.source.Spec.StorageClassName)
	return replica.Is(a.source) || (class != nil && class.Provisioner == replica.Provisioner)
}

// replicatedVolume has a record like one from a backup, so the nodes compare their files and create none.
func (a *adoption) replicatedVolume() (*corev1.PersistentVolume, error) {
	if a.known != nil && a.isInPlace() {
		return withoutMove(a.known), nil
	}
	if a.known != nil { // a rebuild has moved a copy since the backup
		r, err := replica.Of(a.known)
		r.Copies[0].Node, r.Copies[1].Node, r.Wanted = a.To, a.request.Peer, ""
		return r.Restored(a.View.Epoch(), 0).Into(withoutMove(a.known)), err
	}
	port, err := a.port()
	if err != nil {
		return nil, err
	}
	v := &corev1.PersistentVolume{}
	v.Name = a.request.Adopt
	v.Finalizers = []string{replica.Finalizer}
	v.Annotations = map[string]string{volumeutil.AnnotationProvisionedBy: replica.Provisioner}
	v.Spec.AccessModes = a.source.Spec.AccessModes
	v.Spec.VolumeMode = a.source.Spec.VolumeMode
	v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: *quantity.NewQuantity(a.request.Size, quantity.BinarySI)}
	v.Spec.StorageClassName = replica.Class
	if a.hasReplicatedClass() {
		v.Spec.StorageClassName = a.source.Spec.StorageClassName
	}
	a.PrepareForCreate(v)
	history := a.View.Epoch()
	r := replica.New(v.UID, history, port, a.request.Size, a.To, a.request.Peer).Restored(history, 0)
	v.Spec.Local = &corev1.LocalVolumeSource{Path: r.Device()}
	v = r.Into(v)
	_, err = replica.Of(v)
	return v, err
}

// port returns that of the request if it is free, so that the copies stay attached. A restored volume may have that
// port too. The agents then attach the copies again, with another one.
func (a *adoption) port() (uint16, error) {
	owners := map[uint16]string{}
	for _, v := range a.pass.Volumes(index.Replicated) {
		if r := a.Replicas(v); r != nil {
			owners[r.Port] = v.Name
		}
	}
	if port := a.request.Port; port != 0 && owners[port] == "" {
		return port, nil
	}
	for port := uint16(replica.FirstPort); port < replica.FirstPort+replica.MaxVolumes; port++ {
		if owners[port] == "" {
			return port, nil
		}
	}
	return 0, fmt.Errorf("the cluster has %d replicated volumes, which is the limit", replica.MaxVolumes)
}

// bind gives a volume to the claim, and records the switch on it.
func (a *adoption) bind(v *corev1.PersistentVolume) {
	now := a.Now
	v.Spec.ClaimRef = volumeutil.ClaimRef(a.claim)
	v.Spec.PersistentVolumeReclaimPolicy = a.source.Spec.PersistentVolumeReclaimPolicy
	a.setPhase(v, corev1.VolumeBound)
	if a.waits() {
		wait := volumemove.WaitOf(a.source)
		wait.Reason &= volumemove.WaitChoice
		wait.Begin(v).Apply(v)
		return
	}
	resource.OriginOf(v).Following(resource.OriginOf(a.source), now).Record(v)
	if !a.isAutomatic() {
		volumemove.Choose(v, now)
	}
}

// released returns the source without its claim.
func (a *adoption) released(next volumemove.Place) *corev1.PersistentVolume {
	left := withoutMove(a.source)
	if a.waits() {
		a.release(left)
		volumemove.Wait{Reason: volumemove.WaitSetAside}.Begin(left).Apply(left)
	} else {
		a.leave(left, volumemove.Switch{To: next, Automatic: a.isAutomatic()})
	}
	return left
}
