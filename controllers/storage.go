package controllers

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/ephemeral"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Annotations that users, provisioners and backup programs of Kubernetes know.
const (
	annotationBindCompleted     = "pv.kubernetes.io/bind-completed"
	annotationBoundByController = "pv.kubernetes.io/bound-by-controller"
	annotationProvisionedBy     = "pv.kubernetes.io/provisioned-by"
	annotationSelectedNode      = "volume.kubernetes.io/selected-node"
	annotationProvisioner       = "volume.kubernetes.io/storage-provisioner"
	annotationOldProvisioner    = "volume.beta.kubernetes.io/storage-provisioner"

	// noProvisioner is that of a class whose volumes an administrator makes.
	noProvisioner = "kubernetes.io/no-provisioner"
	// localClass is the class that every cluster has.
	localClass = "local"

	storageSource = "persistentvolume-controller"
)

func nameOf(obj metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// use notes that the pod has a node.
func (s *volumeBinder) use(pod *corev1.Pod) {
	for _, name := range claimsOf(pod) {
		s.placed[name] = append(s.placed[name], pod)
	}
}

// claimsOf names the claims that a pod uses.
func claimsOf(pod *corev1.Pod) (names []types.NamespacedName) {
	for i := range pod.Spec.Volumes {
		switch v := &pod.Spec.Volumes[i]; {
		case v.PersistentVolumeClaim != nil:
			names = append(names, types.NamespacedName{Namespace: pod.Namespace, Name: v.PersistentVolumeClaim.ClaimName})
		case v.Ephemeral != nil:
			names = append(names, types.NamespacedName{Namespace: pod.Namespace, Name: ephemeral.VolumeClaimName(pod, v)})
		}
	}
	return names
}

// storageController returns the controller of PersistentVolumes and their claims.
func storageController(c *Config) controller {
	return controller{
		name:    "storage",
		period:  c.ReplicationPeriod,
		kinds:   []string{resClaims, resVolumes, resStorageClasses, resPods, resNodes, resAttributesClasses, resAttachments},
		affects: affectsStorage,
		sweeps:  []string{resClaims, resVolumes, resPods, resAttributesClasses},
		admits:  true,
		plan:    planStorage,
	}
}

// storagePass is one pass over claims and volumes.
type storagePass struct{ *storage }

// planStorage binds claims to volumes, makes volumes for those that find none, and frees
// volumes whose claims are gone. A claim and its volume are bound by one command, so there
// are no halves to be repaired.
func planStorage(w *world) (*plan, error) {
	p, s := &plan{}, &storagePass{newStorage(w)}
	if p.begin(fsm.Key{Resource: resStorageClasses, Name: localClass}); s.class(localClass) == nil {
		p.add(w.createLocalClass())
	}
	for key := range w.keys(p, resPods) {
		if !w.index().Has(key, index.Ephemeral) {
			continue
		}
		if pod, ok := decode[*corev1.Pod](w, w.view.Get(key)); ok && active(pod) {
			s.planEphemeral(p, pod)
		}
	}
	for c := range each[*corev1.PersistentVolumeClaim](w, p, resClaims) {
		s.planClaim(p, c)
	}
	for v := range each[*corev1.PersistentVolume](w, p, resVolumes) {
		if s.taken[v.Name] {
			p.again(conflictWait) // in case that the binding is refused
		} else {
			s.planVolume(p, v)
		}
	}
	for class := range each[*storagev1.VolumeAttributesClass](w, p, resAttributesClasses) {
		s.releaseAttributesClass(p, class)
	}
	return p, w.err
}

// createLocalClass makes the class of the cluster's own provisioner. It is the default one
// until somebody says otherwise in its annotation.
func (w *world) createLocalClass() *change {
	class := &storagev1.StorageClass{
		ObjectMeta:        metav1.ObjectMeta{Name: localClass, Annotations: map[string]string{resource.AnnotationDefaultClass: "true"}},
		Provisioner:       resource.LocalProvisioner,
		VolumeBindingMode: ptr.To(storagev1.VolumeBindingWaitForFirstConsumer),
	}
	w.born(class)
	return (&change{}).create(class)
}

// planEphemeral makes the claims that a pod brings templates for. They belong to the pod, and
// go with it.
func (s *storagePass) planEphemeral(p *plan, pod *corev1.Pod) {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.Ephemeral == nil || v.Ephemeral.VolumeClaimTemplate == nil {
			continue
		}
		name := types.NamespacedName{Namespace: pod.Namespace, Name: ephemeral.VolumeClaimName(pod, v)}
		if s.claim(name) != nil {
			continue // the scheduler says so if it is not the pod's
		}
		template := v.Ephemeral.VolumeClaimTemplate.DeepCopy()
		claim := &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: name.Namespace, Name: name.Name, Labels: template.Labels, Annotations: template.Annotations,
				OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(pod, corev1.SchemeGroupVersion.WithKind("Pod"))}},
			Spec: template.Spec,
		}
		c := (&change{}).namespace(pod.Namespace).exists(pod)
		s.born(claim)
		if err := s.denied(claim); err != nil {
			p.add(s.trouble(pod, report{source: storageSource, reason: "FailedCreate", message: "Error creating: " + err.Error()}))
			continue
		}
		p.add(c.create(claim))
	}
}
