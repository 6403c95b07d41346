package scheduling

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

// volumeBinder chooses nodes that fit the volumes of pods, and records the choices of one pass.
type volumeBinder struct {
	*volumeutil.Cache
	csiNode func(name string) *storagev1.CSINode
	largest func(class string) func(*corev1.Node) int64
	counts  attachCounts
	// placed are the pods that got a node in this pass, by claim; placedOn has their nodes.
	placed   map[types.NamespacedName][]*corev1.Pod
	placedOn map[types.UID]string
	// only is the one node that filter allows, or ""; see place.
	only string
}

func newVolumeBinder(w *plan.World) *volumeBinder {
	return &volumeBinder{
		Cache: volumeutil.NewCache(w), placed: map[types.NamespacedName][]*corev1.Pod{}, placedOn: map[types.UID]string{},
		csiNode: plan.Memoize(func(name string) *storagev1.CSINode {
			return plan.Lookup[*storagev1.CSINode](w, res.CSINodes, "", name)
		}),
		largest: plan.Memoize(func(class string) func(*corev1.Node) int64 { return largestVolumes(w, class) }),
		counts:  attachCounts{byNode: map[string]volumeSet{}},
	}
}

const (
	// MaxFullNodes is how many chosen nodes may turn out to be at their attach limit before all
	// nodes are counted.
	MaxFullNodes = 8
	// reasonProvisioning is that of the PodScheduled condition while a pod waits for a new volume.
	// It is not Unschedulable, for which autoscalers would add nodes.
	reasonProvisioning = "WaitingForVolume"
)

// awaitsVolume reports whether the pod has a nominated node, and waits for a CSI volume there.
func awaitsVolume(pod *corev1.Pod) bool {
	condition := podutil.Condition(pod, corev1.PodScheduled)
	return condition != nil && condition.Reason == reasonProvisioning && pod.Status.NominatedNodeName != ""
}

// planProvisioned is a shortcut for a queue in which every pod has reserved a node: it reads only
// those whose claims have changed. It returns nil if a pod needs capacity that it has not reserved.
func planProvisioned(w *plan.World, queue []queuedPod) *plan.Plan {
	if !w.Partial || slices.ContainsFunc(queue, func(entry queuedPod) bool { return !entry.awaitsVolume }) {
		return nil
	}
	p, volumes, nodes := &plan.Plan{}, newVolumeBinder(w), w.AllNodes()
	state := scheduler.NewFromSource(nodes, volumes.filter, schedulerSource(w))
	for pod := range plan.Each[*corev1.Pod](w, p, res.Pods) {
		if !needsScheduling(pod) {
			continue
		}
		node, err := volumes.place(state, len(nodes), pod)
		if err != nil || node.Name != pod.Status.NominatedNodeName {
			return nil
		}
		p.Add(volumes.assign(pod, node))
	}
	return p
}

// place chooses a node for a pod and its volumes, and books the pod there.
func (s *volumeBinder) place(state *scheduler.State, nodes int, pod *corev1.Pod) (*corev1.Node, error) {
	if len(volumeutil.ClaimsOf(pod)) == 0 {
		return state.Place(pod, s.Rand)
	}
	if why := s.preFilter(pod); why != "" {
		return nil, &scheduler.FitError{Nodes: nodes, Reasons: map[string]int{why: nodes}, Cause: wire.CauseVolume}
	}
	if s.only = s.mountingNode(pod); s.only != "" {
		node, err := s.placeWithinLimits(state, pod)
		if s.only = ""; err == nil {
			return node, nil
		}
	}
	return s.placeWithinLimits(state, pod)
}

// mountingNode returns the node on which another pod uses a volume of this one that needs a
// volumeutil.MountGrant, or "". Elsewhere the pod would wait for that one, and a rolling update would never end.
// A replicated volume is such a volume too, and without pods it prefers its primary, because a move needs a resync.
func (s *volumeBinder) mountingNode(pod *corev1.Pod) string {
	for _, name := range volumeutil.ClaimsOf(pod) {
		v := s.Volume(s.Claim(name).Spec.VolumeName)
		if r := s.Replicas(v); r != nil {
			for _, user := range s.users(name) {
				if podutil.Active(user) && user.Spec.NodeName == "" {
					return s.placedOn[user.UID]
				}
			}
			return r.Wanted
		}
		if v == nil || v.Spec.CSI == nil || !volumeutil.AllowsOneNode(v) || s.AttachRequired(v.Spec.CSI.Driver) {
			continue
		}
		node := ""
		for _, user := range s.users(name) {
			if at := cmp.Or(user.Spec.NodeName, s.placedOn[user.UID]); podutil.Active(user) && (node == "" || at == volumeutil.GrantOf(v).Node()) {
				node = at
			}
		}
		if node != "" {
			return node
		}
	}
	return ""
}

func (s *volumeBinder) placeWithinLimits(state *scheduler.State, pod *corev1.Pod) (*corev1.Node, error) {
	full := 0
	return state.PlaceChecked(pod, s.Rand, func(node *corev1.Node) bool {
		if s.hasAttachLimit(node) {
			s.counted(node)
		}
		if !s.overAttachLimit(pod, node) {
			return true
		}
		full++
		s.counts.all = s.counts.all || full >= MaxFullNodes
		return false
	})
}

// findVictims is for a pod that fits nowhere. Nothing is preempted for one that waits for its claims,
// or for another round of provisioning.
func (s *volumeBinder) findVictims(p *plan.Plan, state *scheduler.State, pod *corev1.Pod) (*scheduler.Room, error) {
	if s.preFilter(pod) != "" {
		return nil, nil
	}
	for _, name := range volumeutil.ClaimsOf(pod) {
		if volumeutil.RetryRejectedNodes(s.World, p, s.Claim(name)) {
			return nil, nil
		}
	}
	defer func(all bool) { s.counts.all = all }(s.counts.all)
	s.counts.all = true
	return state.Preempt(pod, s.Rand)
}

// assign binds a pod to its node. A binding is final, and a CSI driver may fail to create a volume
// for that node: until the volume exists, the node is only nominated, which reserves its capacity.
func (s *volumeBinder) assign(pod *corev1.Pod, node *corev1.Node) *plan.Change {
	for _, name := range volumeutil.ClaimsOf(pod) {
		claim := s.Claim(name)
		driver, volume := s.csiVolumeOf(claim, node)
		if volume != string(claim.UID) {
			continue
		}
		c := (&plan.Change{}).IfLive(pod).IfExists(node)
		why := fmt.Sprintf("waiting for CSI driver %s to provision persistentvolumeclaim %q for node %s; see the claim's events", driver, claim.Name, node.Name)
		if condition := podutil.Condition(pod, corev1.PodScheduled); condition == nil || condition.Message != why || pod.Status.NominatedNodeName != node.Name {
			waiting := pod.DeepCopy()
			reservation{node: node.Name}.writeTo(waiting)
			podutil.SetCondition(waiting, notScheduled(reasonProvisioning, why), s.Timestamp())
			s.RecordEvent(c.Update(pod, waiting), pod, plan.Event{Source: eventSource, Reason: reasonProvisioning, Message: why})
		}
		s.bindVolumes(c, pod, node)
		return c
	}
	c := bind(s.World, pod, node)
	s.bindVolumes(c, pod, node)
	return c
}

// bindVolumes adds what a pod's claims need to the command that binds it. They must not be deleted
// meanwhile. An unbound claim gets a matching volume on that node, or the selected-node annotation.
func (s *volumeBinder) bindVolumes(binding *plan.Change, pod *corev1.Pod, node *corev1.Node) {
	if counted := s.counts.byNode[node.Name]; counted != nil {
		s.addCSIVolumes(counted, pod, node)
	}
	seen := map[string]bool{}
	for _, name := range volumeutil.ClaimsOf(pod) {
		c := s.Claim(name)
		if seen[name.Name] {
			continue
		}
		seen[name.Name] = true
		binding.IfExists(c)
		if c.Status.Phase == corev1.ClaimBound {
			if v := s.Volume(c.Spec.VolumeName); volumemove.Of(v).InFlight() {
				binding.IfUnchanged(v) // so that no pod is bound to the source after the move has stopped the others
			}
			continue
		}
		if v := s.Match(c, node, false); v != nil {
			s.Taken[v.Name] = true
			if v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == c.UID {
				binding.IfExists(v)
				continue
			}
			reserved := v.DeepCopy()
			if reserved.Spec.ClaimRef == nil {
				metav1.SetMetaDataAnnotation(&reserved.ObjectMeta, volumeutil.AnnotationBoundByController, "yes")
			}
			reserved.Spec.ClaimRef = volumeutil.ClaimRef(c)
			binding.IfLive(v).IfUnchanged(c).Update(v, reserved)
			continue
		}
		if c.Annotations[volumeutil.AnnotationSelectedNode] != node.Name {
			binding.Update(c, volumeutil.SelectNode(s.World, c, node.Name))
		}
	}
	s.assume(pod)
	s.placedOn[pod.UID] = node.Name
}

// assume records that this pass has given the pod a node.
func (s *volumeBinder) assume(pod *corev1.Pod) {
	for _, name := range volumeutil.ClaimsOf(pod) {
		s.placed[name] = append(s.placed[name], pod)
	}
}

// users are the pods that have a node and use the claim.
func (s *volumeBinder) users(name types.NamespacedName) []*corev1.Pod {
	return slices.Concat(s.RunningPods(name), s.placed[name])
}
