package statefulset

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

func claimName(template *corev1.PersistentVolumeClaim, pod string) string {
	return template.Name + "-" + pod
}

// mountClaims gives a pod its claims as volumes. They replace volumes of the same names.
func (s *statefulSet) mountClaims(spec *corev1.PodSpec, pod string) {
	for i := range s.set.Spec.VolumeClaimTemplates {
		template := &s.set.Spec.VolumeClaimTemplates[i]
		spec.Volumes = slices.DeleteFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == template.Name })
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: template.Name, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claimName(template, pod)}}})
	}
}

// claimOwner returns the owner that the retention policy gives a pod's claims: the pod itself if it
// is being scaled down, else the set; nil if they are retained.
func (s *statefulSet) claimOwner(condemned *corev1.Pod) *metav1.OwnerReference {
	policy := s.set.Spec.PersistentVolumeClaimRetentionPolicy
	switch {
	case condemned != nil:
		return metav1.NewControllerRef(condemned, corev1.SchemeGroupVersion.WithKind("Pod"))
	case policy != nil && policy.WhenDeleted == appsv1.DeletePersistentVolumeClaimRetentionPolicyType:
		return metav1.NewControllerRef(s.set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))
	}
	return nil
}

// deletesScaled reports whether a scale-down deletes the claims of its pods.
func (s *statefulSet) deletesScaled() bool {
	policy := s.set.Spec.PersistentVolumeClaimRetentionPolicy
	return policy != nil && policy.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
}

// retainClaims removes the owners that would delete a claim against the present spec: the policy has
// become Retain, or a scale-down was undone while its pod was stopping. Unlike syncClaims, it waits
// for no pod to be available, and covers the claims of ordinals that have no pod.
func (s *statefulSet) retainClaims() (changes []*plan.Change) {
	if len(s.set.Spec.VolumeClaimTemplates) == 0 {
		return nil
	}
	release := func(owner plan.Object) {
		for stored := range s.Index().Find(index.OwnedBy(string(owner.GetUID()))) {
			if !s.isOwnClaim(stored.Key) {
				continue
			}
			if claim, ok := plan.Decode[*corev1.PersistentVolumeClaim](s.World, stored); ok && s.Denied(claim) == nil {
				updated := claim.DeepCopy()
				plan.RemoveOwner(updated, owner.GetUID())
				changes = append(changes, (&plan.Change{}).IfLive(s.set).Update(claim, updated))
			}
		}
	}
	if s.claimOwner(nil) == nil {
		release(s.set)
	}
	for _, n := range slices.Sorted(maps.Keys(s.pods)) {
		wanted := n >= s.first && n < s.last
		if wanted || !s.deletesScaled() {
			release(s.pods[n])
		}
	}
	return changes
}

// isOwnClaim reports whether the key is that of a claim from one of the set's templates.
func (s *statefulSet) isOwnClaim(key fsm.Key) bool {
	return key.Resource == res.Claims && key.Namespace == s.set.Namespace &&
		slices.ContainsFunc(s.set.Spec.VolumeClaimTemplates, func(template corev1.PersistentVolumeClaim) bool {
			ordinal, found := strings.CutPrefix(key.Name, claimName(&template, s.set.Name+"-"))
			_, err := strconv.Atoi(ordinal)
			return found && err == nil
		})
}

// stale reports whether the claim is owned by a former pod of that name.
func (s *statefulSet) stale(claim *corev1.PersistentVolumeClaim, pod *corev1.Pod) bool {
	return s.deletesScaled() && slices.ContainsFunc(claim.OwnerReferences, func(ref metav1.OwnerReference) bool {
		return ref.Kind == "Pod" && ref.Name == pod.Name && ref.UID != pod.UID
	})
}

// awaitsDeletedClaim reports whether a pod cannot start, because one of its claims is gone.
func (s *statefulSet) awaitsDeletedClaim(pod *corev1.Pod) bool {
	missing := func(template corev1.PersistentVolumeClaim) bool {
		key := fsm.Key{Resource: res.Claims, Namespace: pod.Namespace, Name: claimName(&template, pod.Name)}
		return s.View.Get(key) == nil
	}
	return pod.Status.Phase == corev1.PodPending && slices.ContainsFunc(s.set.Spec.VolumeClaimTemplates, missing)
}

// updateClaims plans what the claims of a wanted pod need, as a command of its own.
func (s *statefulSet) updateClaims(pod *corev1.Pod) {
	c := (&plan.Change{}).IfLive(s.set)
	s.syncClaims(c, pod, s.claimOwner(nil))
	s.changes = append(s.changes, c)
}

// syncClaims adds to a change what the claims of a pod need: to exist, and to have that owner. It
// returns false if a new pod must wait, because one of them is being deleted, or is about to be.
func (s *statefulSet) syncClaims(c *plan.Change, pod *corev1.Pod, owner *metav1.OwnerReference) bool {
	for i := range s.set.Spec.VolumeClaimTemplates {
		template := &s.set.Spec.VolumeClaimTemplates[i]
		claim, found, err := plan.Get[*corev1.PersistentVolumeClaim](s.World, res.Claims, s.set.Namespace, claimName(template, pod.Name))
		switch {
		case err != nil:
			c.Fail(err)
		case !found:
			claim = s.newClaim(template, pod.Name)
			claim.OwnerReferences = s.claimOwners(claim, pod.Name, owner)
			s.PrepareForCreate(claim)
			if err := s.Denied(claim); err != nil {
				c.Fail(err)
			}
			c.IfNamespaceActive(claim.Namespace).Create(claim)
		case claim.DeletionTimestamp != nil && pod.ResourceVersion == "", s.stale(claim, pod):
			return false
		default:
			updated := claim.DeepCopy()
			updated.OwnerReferences = s.claimOwners(claim, pod.Name, owner)
			if !apiequality.Semantic.DeepEqual(claim, updated) {
				c.Update(claim, updated)
			} else if claim.DeletionTimestamp == nil {
				c.IfExists(claim)
			}
		}
	}
	return true
}

func (s *statefulSet) newClaim(template *corev1.PersistentVolumeClaim, pod string) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: s.set.Namespace, Name: claimName(template, pod),
			Labels: maps.Clone(template.Labels), Annotations: maps.Clone(template.Annotations)},
		Spec: *template.Spec.DeepCopy(),
	}
	if claim.Labels == nil {
		claim.Labels = map[string]string{}
	}
	maps.Copy(claim.Labels, s.set.Spec.Selector.MatchLabels)
	return claim
}

// claimOwners are the claim's owners with this one in place of the set and of the pod. The policy does not
// apply to a claim that has another controller.
func (s *statefulSet) claimOwners(claim *corev1.PersistentVolumeClaim, pod string, owner *metav1.OwnerReference) []metav1.OwnerReference {
	owners := slices.DeleteFunc(slices.Clone(claim.OwnerReferences), func(ref metav1.OwnerReference) bool {
		isSet := ref.Kind == "StatefulSet" && ref.Name == s.set.Name
		isPod := ref.Kind == "Pod" && ref.Name == pod
		return isSet || isPod
	})
	controls := func(ref metav1.OwnerReference) bool { return ref.Controller != nil && *ref.Controller }
	if owner != nil && !slices.ContainsFunc(owners, controls) {
		owners = append(owners, *owner)
	}
	return owners
}
