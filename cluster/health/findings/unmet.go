package findings

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
)

// checkUnmetNeeds reports what pods expect and no node has, once for each owner. The API warns of the same, but
// nobody reads the warnings that an operator or a GitOps tool gets.
func checkUnmetNeeds(v *view, out *results) {
	checkControlPlaneLabel(v, out)
	reported := map[nodeloss.Workload]bool{}
	for _, pod := range v.Pods {
		unmet := nodefeature.UnmetBy(&pod.ObjectMeta, &pod.Spec, nil)
		if len(unmet) == 0 || pod.DeletionTimestamp != nil {
			continue
		}
		w := v.ownerOfPod(pod)
		if reported[w] {
			continue
		}
		reported[w] = true
		for _, need := range unmet {
			out.aboutOwner(w).variant(need.Field).add(Warning, need.Field+": "+need.Problem, need.Remedy)
		}
	}
}

// ownerOfPod returns the pod's workload, or else its controller, or else the pod itself.
func (v *view) ownerOfPod(pod *corev1.Pod) nodeloss.Workload {
	w := nodeloss.Workload{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name}
	if known := v.workloads.Of(pod); known != nil {
		w.Kind, w.Name = known.Kind, known.Name
	} else if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		w.Kind, w.Name = owner.Kind, owner.Name
	}
	return w
}
