package podcontrol

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// maxDataNodes keeps the record well below the size limit of annotations, even with the longest node names.
const maxDataNodes = 500

// DataNodes returns the record of an only replica or a StatefulSet, and whether it differs from the stored one.
//
// The record follows the pods that have run, because the data in use is where they are. Without such a pod it stays,
// so it outlasts a drain, a scale to zero, and a release that lacks the volume. A pod that has never started has no
// data, and ties no successor.
func DataNodes(w *plan.World, p *plan.Plan, workload plan.Object, pods []*corev1.Pod) (nodes resource.DataNodes, changed bool) {
	stored := resource.DataNodesOf(workload)
	if len(stored) == 0 && !slices.ContainsFunc(pods, mayHaveHostPath) {
		return nil, false
	}
	nodes = resource.DataNodes{}
	maps.Copy(nodes, stored)
	pods = slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool { return podutil.Finished(pod) || !podutil.HasRun(pod) })
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { // the first pod of each key decides
		isElsewhere := func(pod *corev1.Pod) bool { return stored[resource.DataNodeKey(pod)] != pod.Spec.NodeName }
		return cmp.Or(
			plan.FalseFirst(!podutil.Active(a), !podutil.Active(b)),
			plan.FalseFirst(isElsewhere(a), isElsewhere(b)),
			a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
			cmp.Compare(a.Name, b.Name),
		)
	})
	decided := map[string]bool{}
	for _, pod := range pods {
		key := resource.DataNodeKey(pod)
		if decided[key] {
			continue
		}
		decided[key] = true
		switch ties, err := resource.TiesOf(w.Decoder, w.View, pod); {
		case err != nil:
			p.AddProblem(plan.ObjectError(pod, err))
		case ties.Stay != "":
			if nodes[key] != "" || len(nodes) < maxDataNodes {
				nodes[key] = pod.Spec.NodeName
			}
		case ties.Disposable, ties.Device != "", resource.FenceAfter(pod) > 0:
			delete(nodes, key)
		}
	}
	return nodes, !maps.Equal(nodes, stored)
}

// mayHaveHostPath is also true for a claim, whose volume may be one.
func mayHaveHostPath(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil || v.PersistentVolumeClaim != nil })
}
