package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

// unmetNeeds is what pods expect and no node has, by workload. The API warns of the same, but
// nobody reads the warnings that an operator or a GitOps tool gets.
type unmetNeeds map[string][]nodefeature.Unmet

func (e *evidence) addUnmet(pod *corev1.Pod) {
	unmet := nodefeature.UnmetBy(&pod.ObjectMeta, &pod.Spec, nil)
	if len(unmet) == 0 || pod.DeletionTimestamp != nil {
		return
	}
	kind, name := "Pod", pod.Name
	if owner := metav1.GetControllerOf(pod); owner != nil {
		kind, name = owner.Kind, owner.Name
	}
	if e.unmet == nil {
		e.unmet = unmetNeeds{}
	}
	e.unmet[strings.ToLower(kind)+"/"+pod.Namespace+"/"+name] = unmet
}

func (u unmetNeeds) judge(r *finding.Report) {
	subjects := slices.Sorted(maps.Keys(u))
	for _, subject := range subjects[:min(len(subjects), maxWorkloads)] {
		for _, need := range u[subject] {
			r.Check("unsupported", subject).Add(finding.Warning, need.Field+": "+need.Problem, need.Remedy)
		}
	}
	if more := len(subjects) - maxWorkloads; more > 0 {
		r.Check("unsupported", "cluster").Add(finding.Warning, fmt.Sprintf("%d more workloads expect CNI or a container engine", more),
			"correct those that are listed, then run doctor again")
	}
}
