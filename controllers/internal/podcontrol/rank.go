package podcontrol

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// RankForDeletion sorts pods: the first ones are deleted first. The rules are those of
// Kubernetes, in this order: pods without a node, pending ones, those that are not ready,
// a lower pod-deletion-cost, more pods of the same ReplicaSet on the node, ready for a
// shorter time, more restarts, younger. Last come the names, so that the order is always
// the same.
func RankForDeletion(pods []*corev1.Pod) []*corev1.Pod {
	together := map[string]int{}
	for _, pod := range pods {
		if pod.Spec.NodeName != "" {
			together[pod.Spec.NodeName]++
		}
	}
	return rank(pods, func(pod *corev1.Pod) int { return together[pod.Spec.NodeName] })
}

// RankForSpread is RankForDeletion, but a pod shares its node only with those that are ranked after
// it. So however many of the first ones are deleted, the others stay spread. Pods for which doubtful
// is true come right after those without a node.
func RankForSpread(pods []*corev1.Pod, doubtful func(*corev1.Pod) bool) []*corev1.Pod {
	onNode, together := map[string]int{}, map[*corev1.Pod]int{}
	for _, pod := range slices.Backward(RankForDeletion(pods)) {
		if pod.Spec.NodeName != "" {
			onNode[pod.Spec.NodeName]++
			together[pod] = onNode[pod.Spec.NodeName]
		}
	}
	var unscheduled, doubted, others []*corev1.Pod
	for _, pod := range rank(pods, func(pod *corev1.Pod) int { return together[pod] }) {
		switch {
		case pod.Spec.NodeName == "":
			unscheduled = append(unscheduled, pod)
		case doubtful(pod):
			doubted = append(doubted, pod)
		default:
			others = append(others, pod)
		}
	}
	return slices.Concat(unscheduled, doubted, others)
}

// Worth is what the deletion of a pod loses.
type Worth int

// The values, from the least to the most.
const (
	Nothing Worth = iota
	Place         // it has a reason to stay on its node
	Data          // it has written to a volume that ends with it
)

// RankForData sorts pods so that deleting the first ones loses the least data: those of less worth,
// then a lower pod-deletion-cost, then those whose data is newest, then the newest.
func RankForData(w *plan.World, pods []*corev1.Pod, worth func(*corev1.Pod) Worth) []*corev1.Pod {
	worth = plan.Memoize(worth)
	created := plan.Memoize(func(pod *corev1.Pod) uint64 { return w.View.Get(plan.KeyOf(pod)).Created }) // timestamps have only seconds
	ranked := RankForDeletion(pods)
	slices.SortStableFunc(ranked, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(worth(a), worth(b)), cmp.Compare(deletionCost(a), deletionCost(b)),
			dataSince(b).Compare(dataSince(a)), cmp.Compare(created(b), created(a)))
	})
	return ranked
}

// dataSince returns when the pod wrote its first file into an emptyDir. It is zero if no report says so.
// An original that was empty when its node was lost must not displace the copy that has served since.
func dataSince(pod *corev1.Pod) (since time.Time) {
	for i := range pod.Spec.Volumes {
		volume := &pod.Spec.Volumes[i]
		if !poddata.MayHoldData(&pod.Spec, volume) {
			continue
		}
		report := podutil.Condition(pod, poddata.ConditionType(volume.Name))
		if report == nil {
			return time.Time{}
		}
		if at := report.LastTransitionTime.Time; report.Status == corev1.ConditionTrue && (since.IsZero() || at.Before(since)) {
			since = at
		}
	}
	return since
}

func rank(pods []*corev1.Pod, together func(*corev1.Pod) int) []*corev1.Pod {
	ranked := slices.Clone(pods)
	slices.SortFunc(ranked, func(a, b *corev1.Pod) int {
		return cmp.Or(
			plan.FalseFirst(a.Spec.NodeName != "", b.Spec.NodeName != ""),
			cmp.Compare(phaseRank(a), phaseRank(b)),
			plan.FalseFirst(podutil.Ready(a), podutil.Ready(b)),
			cmp.Compare(deletionCost(a), deletionCost(b)),
			-cmp.Compare(together(a), together(b)),
			-compareTimes(readySince(a), readySince(b)),
			-cmp.Compare(restarts(a), restarts(b)),
			-compareTimes(a.CreationTimestamp, b.CreationTimestamp),
			cmp.Compare(a.Name, b.Name),
		)
	})
	return ranked
}

func phaseRank(pod *corev1.Pod) int {
	switch pod.Status.Phase {
	case corev1.PodRunning:
		return 2
	case corev1.PodUnknown:
		return 1
	}
	return 0
}

// deletionCost reads the annotation. If it cannot be read, the cost is 0.
func deletionCost(pod *corev1.Pod) int64 {
	cost, err := strconv.ParseInt(pod.Annotations[corev1.PodDeletionCost], 10, 32)
	if err != nil {
		return 0
	}
	return cost
}

func readySince(pod *corev1.Pod) metav1.Time {
	if !podutil.Ready(pod) {
		return metav1.Time{}
	}
	return podutil.Condition(pod, corev1.PodReady).LastTransitionTime
}

// compareTimes compares two times. A time that is not set comes last.
func compareTimes(a, b metav1.Time) int {
	if a.IsZero() || b.IsZero() {
		return plan.FalseFirst(a.IsZero(), b.IsZero())
	}
	return a.Time.Truncate(time.Second).Compare(b.Time.Truncate(time.Second))
}

// restarts is the highest number of restarts of one of the pod's containers.
func restarts(pod *corev1.Pod) int32 {
	highest := int32(0)
	for i := range pod.Status.ContainerStatuses {
		highest = max(highest, pod.Status.ContainerStatuses[i].RestartCount)
	}
	return highest
}
