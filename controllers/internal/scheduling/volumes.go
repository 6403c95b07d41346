package scheduling

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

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
	// absent are the pods without which preemption tries a node.
	absent map[types.UID]bool
	// decided are the claims that this pass has given a volume or a node, as they will be. Claim returns those.
	decided   map[types.NamespacedName]*corev1.PersistentVolumeClaim
	lastMatch match
	// only is the one node that filter allows, or ""; see place.
	only string
}

func newVolumeBinder(w *plan.World) *volumeBinder {
	s := &volumeBinder{
		Cache: volumeutil.NewCache(w), placed: map[types.NamespacedName][]*corev1.Pod{}, placedOn: map[types.UID]string{},
		csiNode: plan.Memoize(func(name string) *storagev1.CSINode {
			return plan.Lookup[*storagev1.CSINode](w, res.CSINodes, "", name)
		}),
		largest: plan.Memoize(func(class string) func(*corev1.Node) int64 { return largestVolumes(w, class) }),
		counts:  attachCounts{byNode: map[string]volumeSet{}},
		absent:  map[types.UID]bool{}, decided: map[types.NamespacedName]*corev1.PersistentVolumeClaim{},
	}
	stored := s.Claim
	s.Claim = func(name types.NamespacedName) *corev1.PersistentVolumeClaim {
		return cmp.Or(s.decided[name], stored(name))
	}
	return s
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
	if why := cmp.Or(s.preFilter(pod), s.checkPredecessors(pod), s.checkExclusive(pod)); why != "" {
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
	if cmp.Or(s.preFilter(pod), s.checkPredecessors(pod)) != "" {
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

// assume records that this pass has given the pod a node, or has reserved one.
func (s *volumeBinder) assume(pod *corev1.Pod, node *corev1.Node) {
	if s.hasAttachLimitFor(pod, node) {
		s.addCSIVolumes(s.counted(node), pod, node, 1)
	}
	for _, name := range volumeutil.ClaimsOf(pod) {
		s.placed[name] = append(s.placed[name], pod)
	}
	s.placedOn[pod.UID] = node.Name
}

// count is scheduler.Source.CountVolumes.
func (s *volumeBinder) count(pod *corev1.Pod, node *corev1.Node, delta int) {
	s.absent[pod.UID] = delta < 0
	if s.hasAttachLimitFor(pod, node) {
		s.addCSIVolumes(s.counted(node), pod, node, delta)
	}
}

// users are the pods that have a node and use the claim.
func (s *volumeBinder) users(name types.NamespacedName) []*corev1.Pod {
	all := slices.Concat(s.RunningPods(name), s.placed[name])
	return slices.DeleteFunc(all, func(pod *corev1.Pod) bool { return s.absent[pod.UID] })
}
