package resource

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/fsm"
)

// CheckFeatures says why a pod cannot be on its node, or returns "". The node must have each feature that the pod
// newly needs, and an outdated agent gets no new pod. old is nil for a new object and for a binding.
func CheckFeatures(d *Decoder, v *fsm.View, obj, old runtime.Object) (why string, err error) {
	pod, isPod := obj.(*corev1.Pod)
	if !isPod || pod.Spec.NodeName == "" {
		return "", nil
	}
	needs := nodefeature.Needs(&pod.Spec)
	before, exists := old.(*corev1.Pod)
	if exists {
		had := nodefeature.Needs(&before.Spec)
		needs = slices.DeleteFunc(needs, func(n nodefeature.Need) bool { return slices.Contains(had, n) })
		if len(needs) == 0 {
			return "", nil
		}
	}
	node, found, err := Get[*corev1.Node](d, v, "nodes", "", pod.Spec.NodeName)
	if err != nil || !found {
		return "", err
	}
	if !exists && nodefeature.Outdated(node) {
		return fmt.Sprintf("node %s gets no new pods, because it has %s", node.Name, nodefeature.OutdatedAgent), nil
	}
	if need := nodefeature.Missing(node, needs...); need != nil {
		remedy := "see the agent's log for what the host lacks"
		if slices.Contains(nodefeature.Recent, need.Feature) {
			remedy = "upgrade its agent with `sheepctl cluster upgrade`"
		}
		why = fmt.Sprintf("node %s lacks the feature %s; %s", node.Name, need, remedy)
	}
	return why, nil
}
