package volumemover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/members"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/api/wire/operation"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// checkNodes fails unless both nodes can take part.
func (m *move) checkNodes() error {
	for _, name := range []string{m.To, m.From} {
		switch node := m.Node(name); {
		case node == nil:
			return fmt.Errorf("node %s does not exist: see `sheepctl get nodes`", name)
		case !nodefeature.OwnAgent(node):
			return fmt.Errorf("node %s is not run by Shepherd's agent", name)
		case nodefeature.Outdated(node):
			return fmt.Errorf("node %s has %s", name, nodefeature.OutdatedAgent)
		}
	}
	return nil
}

// checkHealth follows checkNodes.
func (m *move) checkHealth() error {
	for _, name := range []string{m.To, m.From} {
		if health := wire.HealthOf(m.Node(name)); health != wire.NodeHealthy {
			return fmt.Errorf("node %s is %s", name, health)
		}
	}
	return nil
}

// checkSources fails unless each claim has its source, and that has the claim's last writes.
func (m *move) checkSources() error {
	for i, pair := range m.Volumes {
		v := m.sources[i]
		if v == nil || v.DeletionTimestamp != nil {
			return fmt.Errorf("volume %s of claim %s was deleted", pair.Source, pair.Claim)
		}
		claim := m.claimOf(v)
		switch state := handover.VolumeStateOf(v.Annotations); {
		case claim == nil || claim != m.claims[i] || claim.DeletionTimestamp != nil:
			return fmt.Errorf("claim %s was deleted, or has got another volume", pair.Claim)
		case resource.NodeOfVolume(v) != m.From:
			return fmt.Errorf("claim %s is on node %s, and the others of its pods on node %s",
				pair.Claim, resource.NodeOfVolume(v), m.From)
		case v.Annotations[replica.AnnotationConvert] != "":
			return fmt.Errorf("claim %s is being copied into a replicated volume", pair.Claim)
		case state.Blocks():
			return fmt.Errorf("the volume of claim %s is %s, so it would move without its last writes: "+
				"first do what `sheepctl doctor` says about it", pair.Claim, state)
		case state != handover.VolumeCreated:
			return fmt.Errorf("node %s has not confirmed the directory of claim %s yet: try again in a moment",
				m.From, pair.Claim)
		}
	}
	return nil
}

// checkPods fails unless each pod gets a successor, and those can run on the target.
func (m *move) checkPods(g *group) error {
	for _, pod := range g.placed() {
		switch owner := plan.ControllerOf(pod); {
		case owner == nil:
			return fmt.Errorf("pod %s uses the volume, and no controller would replace it: delete it first", pod.Name)
		case owner.Kind == "Job":
			return fmt.Errorf("pod %s of Job %s uses the volume, and a stop would count as its failure: "+
				"wait until it has ended", pod.Name, owner.Name)
		case pod.Spec.SchedulerName != "" && pod.Spec.SchedulerName != corev1.DefaultSchedulerName:
			return fmt.Errorf("pod %s has the scheduler %s, which would not wait for the move: "+
				"scale its workload to 0 first", pod.Name, pod.Spec.SchedulerName)
		}
		if err := m.checkHostPath("pod "+pod.Name, pod); err != nil {
			return err
		}
	}
	for _, t := range g.templates {
		if node := t.pod.Spec.NodeName; node != "" && node != m.To {
			return fmt.Errorf("%s has nodeName: %s in its template: remove that first", t.name, node)
		}
	}
	if active := g.active(); len(active) > 0 {
		return m.checkFit(active)
	}
	for _, t := range g.templates {
		if err := m.checkHostPath(t.name, t.pod); err != nil {
			return err
		}
		pod := *t.pod
		pod.Name = "of " + t.name
		unclaimed := func(v corev1.Volume) bool { return m.lacksClaim(t.pod, &v) }
		pod.Spec.Volumes = slices.DeleteFunc(slices.Clone(pod.Spec.Volumes), unclaimed)
		if err := m.checkFit([]*corev1.Pod{&pod}); err != nil {
			return err
		}
	}
	return nil
}

func (m *move) isForReplacement() bool {
	return strings.HasPrefix(m.Request, volumemove.ReplacementPrefix)
}

// checkHostPath fails if a pod would start without files that it has now.
func (m *move) checkHostPath(name string, pod *corev1.Pod) error {
	ties, err := resource.TiesOf(m.Decoder, m.View, pod)
	if err != nil || m.isForReplacement() {
		return err
	}
	if ties.HostPath == "" && ties.Device != "" {
		return fmt.Errorf("%s has the hostPath %s, which node %s may lack. If it has that too, give the pod or its template the annotation %s=true",
			name, ties.Device, m.To, wire.AnnotationRebalance)
	}
	if ties.HostPath == "" {
		return nil
	}
	return fmt.Errorf("%s has the hostPath %s, whose data would stay on node %s: put that data into a claim. "+
		"If node %s has what the pod needs there, give the pod or its template the annotation %s=true",
		name, ties.HostPath, m.From, m.To, wire.AnnotationRebalance)
}

// checkOperation fails while a command stops or removes machines, because its plan knows nothing of the move.
// A replacement is exempt, since it waits for moves.
func (m *move) checkOperation() error {
	lease := plan.Lookup[*coordinationv1.Lease](m.World, res.Leases, operation.Namespace, operation.LeaseName)
	if lease == nil || lease.Spec.RenewTime == nil || lease.Spec.LeaseDurationSeconds == nil {
		return nil
	}
	if m.Elapsed(lease.Spec.RenewTime.Time).Abs() > time.Duration(*lease.Spec.LeaseDurationSeconds)*time.Second {
		return nil
	}
	switch name := lease.Annotations[operation.Annotation]; name {
	case operation.Reboot, operation.Upgrade, operation.Remove:
		return fmt.Errorf("`sheepctl cluster %s` is running", name)
	}
	return nil
}

// lacksClaim reports whether a template's volume names a claim that is yet to be created.
func (m *move) lacksClaim(pod *corev1.Pod, v *corev1.Volume) bool {
	name := wire.VolumeClaim(pod, v)
	return name != "" && m.Claim(types.NamespacedName{Namespace: m.Namespace, Name: name}) == nil
}

func (m *move) checkFit(pods []*corev1.Pod) error {
	if len(pods) == 0 {
		return nil
	}
	if m.isForReplacement() {
		pods = withoutNodeSelection(pods)
	}
	unfit, why, err := scheduling.TryMove(m.World, m.To, m.sourceNames(), pods)
	if unfit != nil {
		return fmt.Errorf("pod %s could not run on node %s: %s", unfit.Name, m.To, why)
	}
	return err
}

// withoutNodeSelection is for a node's successor, which has its labels, and gets its place in all selectors.
func withoutNodeSelection(pods []*corev1.Pod) (free []*corev1.Pod) {
	for _, pod := range pods {
		pod = pod.DeepCopy()
		delete(pod.Spec.NodeSelector, corev1.LabelHostname)
		if pod.Spec.Affinity != nil {
			pod.Spec.Affinity.NodeAffinity = nil
		}
		free = append(free, pod)
	}
	return free
}

// checkBudgets says which disruption budget keeps the pods from stopping now. It fails if one would do so
// even with all its pods healthy.
func (m *move) checkBudgets(pods []*corev1.Pod) (waiting string, err error) {
	gone := map[types.UID]bool{}
	stopped := map[types.UID]int32{} // by budget
	for _, pod := range pods {
		if pod.Status.Phase == corev1.PodPending {
			continue // nobody relies on it
		}
		budgets, err := m.Index().BudgetsOf(m.Decoder, pod)
		if err != nil {
			return "", err
		}
		for _, b := range budgets {
			counted, err := m.Index().CountBudget(m.Decoder, b, gone, m.Timestamp())
			if err != nil {
				return "", err
			}
			stopped[b.UID]++
			switch status := counted.Status; {
			case resource.Evictable(resource.Healthy(pod), counted):
			case status.ExpectedPods-stopped[b.UID] < status.DesiredHealthy:
				return "", fmt.Errorf("the disruption budget %s needs %d of its %d pods, so pod %s may never stop: "+
					"change the budget, or add replicas", b.Name, status.DesiredHealthy, status.ExpectedPods, pod.Name)
			default:
				waiting = fmt.Sprintf("the disruption budget %s does not let pod %s stop yet", b.Name, pod.Name)
			}
		}
		if len(budgets) == 0 && waiting == "" {
			if waiting, err = m.awaitedMembers(pods); err != nil {
				return "", err
			}
		}
		gone[pod.UID] = true
	}
	return waiting, nil
}

// awaitedMembers is "" unless a set would lose its majority when the pods stop.
func (m *move) awaitedMembers(stopping []*corev1.Pod) (waiting string, err error) {
	objects, err := m.memberObjects(m.Namespace)
	if err != nil {
		return "", err
	}
	stops := func(p *corev1.Pod) bool {
		return slices.ContainsFunc(stopping, func(other *corev1.Pod) bool { return other.UID == p.UID })
	}
	for _, set := range members.Find(objects) {
		if awaited := set.Awaited(stops); len(awaited) > 0 {
			return fmt.Sprintf("%s would lose its majority, because member %s is not Ready. "+
				"If it needs none, give it a disruption budget", set, awaited[0]), nil
		}
	}
	return "", nil
}

// requireMembers makes the stop of some pods depend on the other members of their sets. A set without a budget has no
// object that each evictor writes, and two moves of one pass see the same state.
func (m *move) requireMembers(c *plan.Change, stopping []*corev1.Pod) {
	objects, err := m.memberObjects(m.Namespace)
	if err != nil {
		c.Fail(err)
		return
	}
	stops := func(member *members.Member) bool {
		return slices.ContainsFunc(stopping, func(pod *corev1.Pod) bool { return pod.Name == member.Name })
	}
	for _, set := range members.Find(objects) {
		if !slices.ContainsFunc(set.Members, stops) {
			continue
		}
		for _, member := range set.Members {
			if member.Ready() && !stops(member) {
				c.IfExists(member.Pod)
			}
		}
	}
}

func (m *move) memberObjects(namespace string) (members.Objects, error) {
	pods, errPods := plan.List[*corev1.Pod](m.World, res.Pods, namespace)
	claims, errClaims := plan.List[*corev1.PersistentVolumeClaim](m.World, res.Claims, namespace)
	statefulSets, errSets := plan.List[*appsv1.StatefulSet](m.World, res.StatefulSets, namespace)
	objects := members.Objects{Pods: pods, Claims: claims, Replicas: members.ReplicasOf(statefulSets)}
	return objects, cmp.Or(errPods, errClaims, errSets)
}

// checkSpace compares the reports of the two agents.
func (m *move) checkSpace() error {
	const remedy = "free space there, or choose another node"
	switch need, spare := m.sender, m.receiver; {
	case need.Bytes > spare.Bytes:
		return fmt.Errorf("the data takes %s, and node %s can spare %s: %s",
			humanize.IBytes(uint64(max(need.Bytes, 0))), m.To, humanize.IBytes(uint64(max(spare.Bytes, 0))), remedy)
	case need.Files > spare.Files:
		return fmt.Errorf("the data has %d files, and node %s can spare %d inodes: %s",
			need.Files, m.To, max(spare.Files, 0), remedy)
	}
	return nil
}
