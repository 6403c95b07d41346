// Package persistentvolume binds claims to volumes, provisions volumes of the class local, hands other
// claims to their provisioner, and reclaims released volumes.
//
// A claim and its volume are bound in one command, so there are no half-bound states to repair. The
// class local always exists, so that claims work in a new cluster.
package persistentvolume

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

const eventSource = "persistentvolume-controller"

// Controller returns the controller of PersistentVolumes and their claims.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:                   "storage",
		Period:                 c.ReplicationPeriod,
		Kinds:                  []string{res.Claims, res.Volumes, res.StorageClasses, res.Pods, res.Nodes, res.AttributesClasses, res.Attachments},
		Affects:                affects,
		Sweeps:                 []string{res.Claims, res.Volumes, res.Pods, res.AttributesClasses},
		RetryOnAdmissionChange: true,
		Plan:                   (&controller{}).plan,
	}
}

// controller is the state of one term.
type controller struct {
	// abandoned are the latest claims that were deleted before they got a volume, oldest first.
	abandoned []types.UID
}

// pass is one pass over claims and volumes.
type pass struct {
	*volumeutil.Cache
	*controller
}

// Plan is the first pass of a new controller.
func Plan(w *plan.World) (*plan.Plan, error) { return (&controller{}).plan(w) }

// plan binds claims to volumes, provisions volumes for those that find none, and reclaims volumes
// whose claims are gone.
func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p, s := &plan.Plan{}, &pass{volumeutil.NewCache(w), st}
	p.Begin(fsm.Key{Resource: res.StorageClasses, Name: volumeutil.LocalClass})
	if class := s.Class(volumeutil.LocalClass); class == nil {
		p.Add(createLocalClass(w))
	} else if class.Provisioner == resource.LocalProvisioner && class.AllowVolumeExpansion == nil { // as up to v0.10.0
		updated := class.DeepCopy()
		updated.AllowVolumeExpansion = new(true)
		p.Add((&plan.Change{}).Update(class, updated))
	}
	for key := range w.Keys(p, res.Pods) {
		if !w.Index().Has(key, index.Ephemeral) {
			continue
		}
		if pod, ok := plan.Decode[*corev1.Pod](w, w.View.Get(key)); ok && podutil.Active(pod) {
			s.planEphemeral(p, pod)
		}
	}
	for c := range plan.Each[*corev1.PersistentVolumeClaim](w, p, res.Claims) {
		s.planClaim(p, c)
	}
	for v := range plan.Each[*corev1.PersistentVolume](w, p, res.Volumes) {
		if s.Taken[v.Name] {
			p.RequeueAfter(plan.ConflictWait) // in case that the binding is rejected
		} else {
			s.planVolume(p, v)
		}
	}
	for class := range plan.Each[*storagev1.VolumeAttributesClass](w, p, res.AttributesClasses) {
		s.releaseAttributesClass(p, class)
	}
	return p, w.Err
}

// createLocalClass makes the class of the cluster's own provisioner. It is the default one
// until somebody says otherwise in its annotation. If it was deleted, another class may be the default by now.
func createLocalClass(w *plan.World) *plan.Change {
	isDefault := map[string]string{resource.AnnotationDefaultClass: "true"}
	class := &storagev1.StorageClass{
		ObjectMeta:           metav1.ObjectMeta{Name: volumeutil.LocalClass, Annotations: isDefault},
		Provisioner:          resource.LocalProvisioner,
		VolumeBindingMode:    ptr.To(storagev1.VolumeBindingWaitForFirstConsumer),
		AllowVolumeExpansion: new(true),
	}
	classes, err := plan.List[*storagev1.StorageClass](w, res.StorageClasses, "")
	if err != nil {
		c := &plan.Change{}
		c.Fail(err)
		return c
	}
	if slices.ContainsFunc(classes, resource.IsDefaultClass) {
		class.Annotations = nil
	}
	w.PrepareForCreate(class)
	return (&plan.Change{}).Create(class)
}

// planEphemeral makes the claims that a pod brings templates for. They belong to the pod, and
// go with it.
func (s *pass) planEphemeral(p *plan.Plan, pod *corev1.Pod) {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.Ephemeral == nil || v.Ephemeral.VolumeClaimTemplate == nil {
			continue
		}
		name := types.NamespacedName{Namespace: pod.Namespace, Name: wire.VolumeClaim(pod, v)}
		if s.Claim(name) != nil {
			continue // the scheduler says so if it is not the pod's
		}
		template := v.Ephemeral.VolumeClaimTemplate.DeepCopy()
		claim := &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: name.Namespace, Name: name.Name, Labels: template.Labels, Annotations: template.Annotations,
				OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(pod, corev1.SchemeGroupVersion.WithKind("Pod"))}},
			Spec: template.Spec,
		}
		c := (&plan.Change{}).IfNamespaceActive(pod.Namespace).IfExists(pod)
		s.PrepareForCreate(claim)
		if err := s.Denied(claim); err != nil {
			p.Add(s.WarnBlocked(pod, plan.FailedCreate(eventSource, err)))
			continue
		}
		p.Add(c.Create(claim))
	}
}
