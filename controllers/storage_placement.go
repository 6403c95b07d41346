package controllers

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/ephemeral"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/resource"
)

// volumeBinder chooses nodes that fit the volumes of pods, and records the choices of one pass.
type volumeBinder struct {
	*storage
	csiNode func(name string) *storagev1.CSINode
	largest func(class string) func(*corev1.Node) int64
	counts  attachCounts
	// placed are the pods that got a node in this pass, by claim; placedOn has their nodes.
	placed   map[types.NamespacedName][]*corev1.Pod
	placedOn map[types.UID]string
	// only is the one node that unfit allows, or ""; see place.
	only string
}

func newVolumeBinder(w *world) *volumeBinder {
	return &volumeBinder{
		storage: newStorage(w), placed: map[types.NamespacedName][]*corev1.Pod{}, placedOn: map[types.UID]string{},
		csiNode: memoize(func(name string) *storagev1.CSINode { return lookup[*storagev1.CSINode](w, resCSINodes, "", name) }),
		largest: memoize(func(class string) func(*corev1.Node) int64 { return w.largestVolumes(class) }),
		counts:  attachCounts{byNode: map[string]volumeSet{}},
	}
}

// unfit says why a pod cannot have its volumes on a node, or "". The scheduler asks it for
// each node that could take the pod otherwise, if the claims are not unusable.
func (s *volumeBinder) unfit(pod *corev1.Pod, node *corev1.Node) string {
	if s.only != "" && node.Name != s.only {
		return "node(s) didn't have the pod's ReadWriteOnce volume mounted"
	}
	names := claimsOf(pod)
	if len(names) > 0 && nodefeature.OwnAgent(node) && !slices.Contains(node.Status.DeclaredFeatures, resource.FeatureVolumes) {
		return "node(s) had an older agent that does not support persistent volumes"
	}
	for _, name := range names {
		c := s.claim(name)
		if why := s.unreached(c, node); why != "" {
			return why
		}
		driver, _ := s.csiVolumeOf(c, node)
		if why := s.lacksDriver(driver, node); why != "" {
			return why
		}
	}
	for i := range pod.Spec.Volumes {
		if inline := pod.Spec.Volumes[i].CSI; inline != nil {
			if why := s.lacksDriver(inline.Driver, node); why != "" {
				return why
			}
		}
	}
	if s.overAttachLimit(pod, node) {
		return "node(s) exceed max volume count"
	}
	return ""
}

// unusable says why a pod cannot have its claims on any node, or "".
func (s *volumeBinder) unusable(pod *corev1.Pod) string {
	for _, name := range claimsOf(pod) {
		c := s.claim(name)
		switch {
		case c == nil:
			return fmt.Sprintf("persistentvolumeclaim %q not found", name.Name)
		case c.DeletionTimestamp != nil:
			return fmt.Sprintf("persistentvolumeclaim %q is being deleted", name.Name)
		case s.foreign(pod, c):
			return fmt.Sprintf("persistentvolumeclaim %q was not created for the pod", name.Name)
		case slices.Contains(c.Spec.AccessModes, corev1.ReadWriteOncePod) && len(s.users(name)) > 0:
			return "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
		case c.Status.Phase == corev1.ClaimLost, c.Status.Phase == corev1.ClaimBound && s.volume(c.Spec.VolumeName) == nil:
			return fmt.Sprintf("persistentvolumeclaim %q bound to non-existent persistentvolume %q", c.Name, c.Spec.VolumeName)
		case c.Status.Phase != corev1.ClaimBound && (!s.delayed(c) || c.Spec.VolumeName != ""):
			return "pod has unbound immediate PersistentVolumeClaims"
		}
	}
	return ""
}

// foreign says whether the pod has a template for the claim, but the claim is not its own.
func (s *storage) foreign(pod *corev1.Pod, c *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Ephemeral != nil && ephemeral.VolumeClaimName(pod, &v) == c.Name && !metav1.IsControlledBy(c, pod)
	})
}

// unreached says why the claim's volume is not to be had on the node, or "".
func (s *volumeBinder) unreached(c *corev1.PersistentVolumeClaim, node *corev1.Node) string {
	const conflict = "node(s) had volume node affinity conflict"
	selected := c.Annotations[annotationSelectedNode]
	switch {
	case c.Status.Phase == corev1.ClaimBound:
		if !s.reaches(s.volume(c.Spec.VolumeName))(node) {
			return conflict
		}
	case selected != "" && selected != node.Name:
		return conflict
	case s.match(c, node, false) == nil:
		return s.unmade(c, node)
	}
	return ""
}

// unmade says why no volume for the claim can be made for the node, or "".
func (s *volumeBinder) unmade(c *corev1.PersistentVolumeClaim, node *corev1.Node) string {
	class := s.class(resource.ClassOfClaim(c))
	switch {
	case class.Provisioner == noProvisioner:
		return "node(s) didn't find available persistent volumes to bind"
	case class.Provisioner == resource.LocalProvisioner && !nodefeature.OwnAgent(node):
		return "node(s) were run by another agent, which cannot provision volumes of " + resource.LocalProvisioner
	case !allowed(class.AllowedTopologies, node):
		return "node(s) didn't match the allowed topologies of the storage class"
	case class.Provisioner == resource.LocalProvisioner && needsCSI(c) != "":
		return fmt.Sprintf("storage class %q does not support %s", class.Name, needsCSI(c))
	case s.rejected(c, node.Name):
		return fmt.Sprintf("node(s) were rejected by the provisioner of persistentvolumeclaim %q", c.Name)
	case c.Annotations[annotationSelectedNode] == "" && s.lacksCapacity(c, class, node): // later the volume itself lowers it
		return "node(s) did not have enough free storage"
	}
	return ""
}

// allowed reports whether the node meets all requirements of one of the terms. Without terms
// all nodes do.
func allowed(terms []corev1.TopologySelectorTerm, node *corev1.Node) bool {
	return len(terms) == 0 || slices.ContainsFunc(terms, func(term corev1.TopologySelectorTerm) bool {
		return !slices.ContainsFunc(term.MatchLabelExpressions, func(r corev1.TopologySelectorLabelRequirement) bool {
			value, ok := node.Labels[r.Key]
			return !ok || !slices.Contains(r.Values, value)
		})
	})
}

// hold adds to the binding of a pod to a node what its claims need for it. They must not be
// deleted meanwhile. One without a volume gets the one that is there for it on that node, or
// learns where to have one made.
func (s *volumeBinder) hold(bind *change, pod *corev1.Pod, node *corev1.Node) {
	if counted := s.counts.byNode[node.Name]; counted != nil {
		s.addCSIVolumes(counted, pod, node)
	}
	seen := map[string]bool{}
	for _, name := range claimsOf(pod) {
		c := s.claim(name)
		if seen[name.Name] {
			continue
		}
		seen[name.Name] = true
		bind.exists(c)
		if c.Status.Phase == corev1.ClaimBound {
			continue
		}
		if v := s.match(c, node, false); v != nil {
			s.taken[v.Name] = true
			if v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == c.UID {
				bind.exists(v)
				continue
			}
			reserved := v.DeepCopy()
			if reserved.Spec.ClaimRef == nil {
				metav1.SetMetaDataAnnotation(&reserved.ObjectMeta, annotationBoundByController, "yes")
			}
			reserved.Spec.ClaimRef = claimRef(c)
			bind.live(v).same(c).update(v, reserved)
			continue
		}
		if c.Annotations[annotationSelectedNode] != node.Name {
			bind.update(c, s.selectNode(c, node.Name))
		}
	}
	s.use(pod)
	s.placedOn[pod.UID] = node.Name
}
