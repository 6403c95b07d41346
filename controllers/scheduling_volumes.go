package controllers

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// maxFullNodes is how many chosen nodes may turn out to be at their attach limit before all
	// nodes are counted.
	maxFullNodes = 8
	// reasonProvisioning is that of the PodScheduled condition while a pod waits for a new volume.
	// It is not Unschedulable, for which autoscalers would add nodes.
	reasonProvisioning = "WaitingForVolume"
)

// addStorageUsers adds the waiting pods of a claim that has changed, or whose volume has. It
// reports false for any change that may help other pods, too.
func (i *impact) addStorageUsers() bool {
	users := func(claim fsm.Key) { i.addAll(i.index().Find(index.Uses(resPods, claim), index.Unscheduled)) }
	switch i.key.Resource {
	case resClaims:
		users(i.key)
	case resVolumes:
		for _, v := range versions[*corev1.PersistentVolume](i) {
			if ref := v.Spec.ClaimRef; ref != nil {
				users(fsm.Key{Resource: resClaims, Namespace: ref.Namespace, Name: ref.Name})
			} else if i.index().Has(i.key, index.FreeVolumes) && waitsForConsumer(lookup[*storagev1.StorageClass](i.world, resStorageClasses, "", v.Spec.StorageClassName)) {
				return false
			}
		}
	case resNodes:
		return i.index().Count(index.Unscheduled, 1) > 0 && onlyVolumesChanged(versions[*corev1.Node](i))
	case resAttachments:
	default:
		return false
	}
	return !i.Deleted
}

// onlyVolumesChanged reports whether an update of a Node is one of those that each attach and
// detach brings, and leaves alone what the scheduler's filters read.
func onlyVolumesChanged(versions []*corev1.Node) bool {
	if len(versions) < 2 {
		return false
	}
	a, b := versions[0], versions[1]
	if slices.Equal(a.Status.VolumesInUse, b.Status.VolumesInUse) && slices.Equal(a.Status.VolumesAttached, b.Status.VolumesAttached) {
		return false
	}
	rest := b.Status
	rest.VolumesInUse, rest.VolumesAttached = a.Status.VolumesInUse, a.Status.VolumesAttached
	return sameBytes(&a.Status, &rest) && sameBytes(&a.Spec, &b.Spec) && maps.Equal(a.Labels, b.Labels)
}

// awaitsVolume reports whether the pod has a nominated node, and waits for a CSI volume there.
func awaitsVolume(pod *corev1.Pod) bool {
	said := podCondition(pod, corev1.PodScheduled)
	return said != nil && said.Reason == reasonProvisioning && pod.Status.NominatedNodeName != ""
}

// planProvisioned is a shortcut for a queue in which every pod has reserved a node: it reads only
// those whose claims have changed. It returns nil if a pod needs capacity that it has not reserved.
func (w *world) planProvisioned(queue []waitingPod) *plan {
	if !w.partial || slices.ContainsFunc(queue, func(place waitingPod) bool { return !place.awaitsVolume }) {
		return nil
	}
	p, volumes, nodes := &plan{}, newVolumeBinder(w), w.allNodes()
	state := scheduler.NewFromSource(nodes, volumes.unfit, w.schedulerSource())
	for pod := range each[*corev1.Pod](w, p, resPods) {
		if !wantsNode(pod) {
			continue
		}
		node, err := volumes.place(state, len(nodes), pod)
		if err != nil || node.Name != pod.Status.NominatedNodeName {
			return nil
		}
		p.add(volumes.assign(pod, node))
	}
	return p
}

// place chooses a node for a pod and its volumes, and books the pod there.
func (s *volumeBinder) place(state *scheduler.State, nodes int, pod *corev1.Pod) (*corev1.Node, error) {
	if len(claimsOf(pod)) == 0 {
		return state.Place(pod, s.rand)
	}
	if why := s.unusable(pod); why != "" {
		return nil, &scheduler.FitError{Nodes: nodes, Reasons: map[string]int{why: nodes}}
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
// mountGrant, or "". Elsewhere the pod would wait for that one, and a rolling update would never end.
func (s *volumeBinder) mountingNode(pod *corev1.Pod) string {
	for _, name := range claimsOf(pod) {
		v := s.volume(s.claim(name).Spec.VolumeName)
		if v == nil || v.Spec.CSI == nil || !allowsOneNode(v) || s.attaches(v.Spec.CSI.Driver) {
			continue
		}
		node := ""
		for _, user := range s.users(name) {
			if at := cmp.Or(user.Spec.NodeName, s.placedOn[user.UID]); active(user) && (node == "" || at == grantOf(v).node()) {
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
	return state.PlaceChecked(pod, s.rand, func(node *corev1.Node) bool {
		if s.hasAttachLimit(node) {
			s.counted(node)
		}
		if !s.overAttachLimit(pod, node) {
			return true
		}
		full++
		s.counts.all = s.counts.all || full >= maxFullNodes
		return false
	})
}

// makeRoom is for a pod that fits nowhere. Nothing is preempted for one that waits for its claims,
// or for another round of provisioning.
func (s *volumeBinder) makeRoom(p *plan, state *scheduler.State, pod *corev1.Pod) (*scheduler.Room, error) {
	if s.unusable(pod) != "" {
		return nil, nil
	}
	for _, name := range claimsOf(pod) {
		if s.nextRound(p, s.claim(name)) {
			return nil, nil
		}
	}
	defer func(all bool) { s.counts.all = all }(s.counts.all)
	s.counts.all = true
	return state.Preempt(pod, s.rand)
}

// assign binds a pod to its node. A binding is final, and a CSI driver may fail to create a volume
// for that node: until the volume exists, the node is only nominated, which reserves its capacity.
func (s *volumeBinder) assign(pod *corev1.Pod, node *corev1.Node) *change {
	for _, name := range claimsOf(pod) {
		claim := s.claim(name)
		driver, volume := s.csiVolumeOf(claim, node)
		if volume != string(claim.UID) {
			continue
		}
		c := (&change{}).live(pod).exists(node)
		why := fmt.Sprintf("waiting for CSI driver %s to provision persistentvolumeclaim %q for node %s; see the claim's events", driver, claim.Name, node.Name)
		if said := podCondition(pod, corev1.PodScheduled); said == nil || said.Message != why || pod.Status.NominatedNodeName != node.Name {
			waiting := pod.DeepCopy()
			waiting.Status.NominatedNodeName = node.Name
			setPodCondition(waiting, waitsBecause(reasonProvisioning, why), s.stamp())
			s.tell(c.update(pod, waiting), pod, report{source: scheduledBy, reason: reasonProvisioning, message: why})
		}
		s.hold(c, pod, node)
		return c
	}
	c := s.bind(pod, node)
	s.hold(c, pod, node)
	return c
}
