package controllers

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
)

// planClaim does what is next for one claim.
func (s *storagePass) planClaim(p *plan, c *corev1.PersistentVolumeClaim) {
	_, bound := c.Annotations[annotationBindCompleted]
	switch {
	case c.DeletionTimestamp != nil:
		// The scheduler gives no pod a node whose claim is being deleted, so there will be no
		// new user.
		if hasFinalizer(c, resource.FinalizerClaimInUse) && !slices.ContainsFunc(find[*corev1.Pod](s.world, index.Uses(resPods, keyOf(c))), holdsVolumes) {
			p.add((&change{}).dropFinalizer(c, resource.FinalizerClaimInUse))
		}
	case bound && c.Spec.VolumeName != "":
		s.checkBound(p, c)
	default:
		s.findVolume(p, c)
	}
}

// holdsVolumes includes a pod that finishes while it is being deleted: its agent unmounts the
// volumes next, and a provisioner must not delete them before.
func holdsVolumes(pod *corev1.Pod) bool {
	return pod.Spec.NodeName != "" && (!finished(pod) || ptr.Deref(pod.DeletionGracePeriodSeconds, 0) > 0)
}

// checkBound notices that a bound claim has lost its volume, or has it again.
func (s *storagePass) checkBound(p *plan, c *corev1.PersistentVolumeClaim) {
	v := s.volume(c.Spec.VolumeName)
	lost := report{source: storageSource, warning: true}
	switch {
	case v == nil:
		lost.reason, lost.message = "ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
	case v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == "" && refersTo(v, c):
		p.add(s.join(v, c))
		return
	case !refersTo(v, c):
		lost.reason, lost.message = "ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"
	default:
		if c.Status.Phase != corev1.ClaimBound {
			p.add(s.join(v, c))
		} else {
			s.reportModification(p, c, v)
		}
		return
	}
	if c.Status.Phase != corev1.ClaimLost {
		updated := c.DeepCopy()
		updated.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimLost}
		change := (&change{}).update(c, updated)
		s.tell(change, c, lost)
		p.add(change)
	}
}

// findVolume binds a claim to the volume that it names, or to the one that fits best, or has
// one made.
func (s *storagePass) findVolume(p *plan, c *corev1.PersistentVolumeClaim) {
	if name := c.Spec.VolumeName; name != "" {
		v := s.volume(name)
		why := ""
		switch {
		case v == nil:
			why = fmt.Sprintf("volume %q not found", name)
		case v.Spec.ClaimRef != nil && !refersTo(v, c) || s.taken[name]:
			why = fmt.Sprintf("volume %q already bound to a different claim.", name)
		default:
			why = unsuitable(v, c)
		}
		if why != "" {
			p.add(s.trouble(c, report{source: storageSource, reason: "FailedBinding", message: why}))
			return
		}
		p.add(s.join(v, c))
		return
	}
	updated := c.DeepCopy()
	chosen, err := resource.ChooseStorageClass(s.decoder, s.view, updated)
	if err != nil {
		p.problem(describe(c, err))
		return
	}
	if chosen {
		p.add((&change{}).update(c, updated)) // the next pass begins at once
		return
	}
	// Where the scheduler chooses the node, it chooses the volume as well.
	if v := s.match(c, nil, s.delayed(c)); v != nil {
		p.add(s.join(v, c))
		return
	}
	for _, v := range s.volumes(index.Uses(resVolumes, keyOf(c))) {
		if why := unsuitable(v, c); why != "" && v.Spec.ClaimRef.UID == c.UID { // its provisioner makes no other
			p.add(s.trouble(c, report{source: storageSource, reason: "VolumeMismatch", message: why}))
		}
	}
	s.provision(p, c)
}

// join binds a claim and a volume to each other.
func (s *storagePass) join(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) *change {
	if v.DeletionTimestamp != nil {
		return &change{} // the claim is lost as soon as the volume is gone
	}
	s.taken[v.Name] = true
	claim := boundClaim(c, v)
	volume := v.DeepCopy()
	if volume.Spec.ClaimRef == nil {
		metav1.SetMetaDataAnnotation(&volume.ObjectMeta, annotationBoundByController, "yes")
	}
	volume.Spec.ClaimRef, volume.Status.Phase, volume.Status.Reason, volume.Status.Message = claimRef(c), corev1.VolumeBound, "", ""
	return (&change{}).live(v).live(c).update(v, volume).update(c, claim)
}

// boundClaim is the claim as it is when it has the volume.
func boundClaim(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	claim := c.DeepCopy()
	if c.Spec.VolumeName == "" {
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, annotationBoundByController, "yes")
	}
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, annotationBindCompleted, "yes")
	claim.Spec.VolumeName = v.Name
	delete(claim.Annotations, annotationTriedNodes)
	if c.Status.Phase != corev1.ClaimBound { // from then on, a resizer owns these
		claim.Status.Capacity, claim.Status.CurrentVolumeAttributesClassName = usableCapacity(v), v.Spec.VolumeAttributesClassName
	}
	claim.Status.Phase, claim.Status.AccessModes = corev1.ClaimBound, v.Spec.AccessModes
	return claim
}

func claimRef(c *corev1.PersistentVolumeClaim) *corev1.ObjectReference {
	return &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: c.Namespace, Name: c.Name, UID: c.UID}
}

// provision has a volume made for a claim that no existing one fits.
func (s *storagePass) provision(p *plan, c *corev1.PersistentVolumeClaim) {
	name := resource.ClassOfClaim(c)
	class := s.class(name)
	failed := func(reason, format string, args ...any) {
		p.add(s.trouble(c, report{source: storageSource, reason: reason, message: fmt.Sprintf(format, args...)}))
	}
	node := c.Annotations[annotationSelectedNode]
	if users := s.running(nameOf(c)); node == "" && len(users) > 0 {
		node = users[0].Spec.NodeName // somebody else than the scheduler has chosen it
	}
	switch {
	case name == "":
		failed("FailedBinding", "no persistent volumes available for this claim and no storage class is set")
	case class == nil:
		failed("ProvisioningFailed", "storageclass.storage.k8s.io %q not found", name)
	case class.Provisioner == resource.LocalProvisioner && needsCSI(c) != "":
		failed("ProvisioningFailed", "storage class %q does not support %s: use the class of a CSI driver", name, needsCSI(c))
	case s.delayed(c) && node == "":
		p.add(s.remind(c, report{source: storageSource, reason: "WaitForFirstConsumer", message: "waiting for first consumer to be created before binding"}))
	case class.Provisioner == noProvisioner:
		failed("FailedBinding", "no persistent volumes available for this claim, and storage class %q has no dynamic provisioner", name)
	case c.Spec.Selector != nil:
		failed("ProvisioningFailed", "claim.Spec.Selector is not supported for dynamic provisioning")
	case class.Provisioner == resource.LocalProvisioner && hasDataSource(c):
		p.add(s.remind(c, report{source: storageSource, reason: "Provisioning", message: "waiting for an external populator to provide a volume with the data of the claim's source"}))
	case class.Provisioner == resource.LocalProvisioner:
		p.add(s.provisionLocal(c, node))
	case c.Annotations[annotationProvisioner] != class.Provisioner:
		updated := c.DeepCopy()
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, annotationProvisioner, class.Provisioner)
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, annotationOldProvisioner, class.Provisioner)
		p.add((&change{}).update(c, updated))
	case s.provisioning(c) && s.node(node) == nil: // its provisioner may have run there
		updated := c.DeepCopy()
		delete(updated.Annotations, annotationSelectedNode)
		p.add((&change{}).update(c, updated))
	case s.delayed(c) && c.Annotations[annotationSelectedNode] == "": // the pod has its node already
		if !s.nextRound(p, c) {
			p.add((&change{}).update(c, s.selectNode(c, node)))
		}
	default:
		p.add(s.remind(c, report{source: storageSource, reason: "ExternalProvisioning", message: fmt.Sprintf(
			"Waiting for a volume to be created either by the external provisioner '%s' or manually by the system administrator. "+
				"If volume creation is delayed, please verify that the provisioner is running and correctly registered.", class.Provisioner)}))
	}
}

// needsCSI names what the claim asks for that a local directory cannot give, or returns "".
func needsCSI(c *corev1.PersistentVolumeClaim) string {
	source := ptr.Deref(c.Spec.DataSourceRef, corev1.TypedObjectReference{}).Kind
	if c.Spec.DataSource != nil {
		source = c.Spec.DataSource.Kind
	}
	switch {
	case ptr.Deref(c.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock:
		return "volumeMode Block"
	case ptr.Deref(c.Spec.VolumeAttributesClassName, "") != "":
		return "volumeAttributesClassName"
	case source == "PersistentVolumeClaim" || source == "VolumeSnapshot":
		return "a " + source + " as dataSource"
	}
	return ""
}

// provisionLocal makes a volume that is a directory on the node, and binds the claim to it.
// The agent makes the directory before the pod starts.
func (s *storagePass) provisionLocal(c *corev1.PersistentVolumeClaim, nodeName string) *change {
	node, found, err := get[*corev1.Node](s.world, resNodes, "", nodeName)
	if err != nil {
		return &change{err: err}
	}
	if !found { // and with it the pod that the node was chosen for: the next pod chooses again
		updated := c.DeepCopy()
		delete(updated.Annotations, annotationSelectedNode)
		delete(updated.Annotations, annotationTriedNodes)
		return (&change{}).updateIfNew(c, updated) // a user may name a node that never was
	}
	class := s.class(resource.ClassOfClaim(c))
	name := "pvc-" + string(c.UID)
	v := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Finalizers: []string{resource.FinalizerLocalData},
			Annotations: map[string]string{annotationProvisionedBy: class.Provisioner}},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: c.Spec.Resources.Requests[corev1.ResourceStorage]},
			AccessModes: c.Spec.AccessModes, VolumeMode: c.Spec.VolumeMode, StorageClassName: class.Name, ClaimRef: claimRef(c),
			PersistentVolumeReclaimPolicy: ptr.Deref(class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete),
			PersistentVolumeSource:        corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: name}},
			NodeAffinity:                  resource.OnNode(node.Name),
		},
	}
	s.born(v)
	v.Status.Phase = corev1.VolumeBound
	made := (&change{}).live(c).exists(node).create(v).update(c, boundClaim(c, v))
	s.tell(made, c, report{source: resource.LocalProvisioner, reason: "ProvisioningSucceeded",
		message: fmt.Sprintf("Successfully provisioned volume %s on node %s", name, node.Name)})
	return made
}
