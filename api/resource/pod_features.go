package resource

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/fsm"
)

const awaitsUpgrade = " cannot be used until every server is upgraded; " +
	"`sheepctl cluster status` shows which servers are behind"

// CheckFeatures says why a pod or pod template cannot have a node feature that it newly needs, or
// returns "". An older leader would schedule the pod to any node, and an older agent would ignore
// the field. old is nil for a new object and for a binding.
//
// It also refuses an autoscaler that an older leader would leave at zero replicas.
func CheckFeatures(d *Decoder, v *fsm.View, obj, old runtime.Object) (why string, err error) {
	if scalesToZero(obj) && !scalesToZero(old) && v.Level() < fsm.LevelWorkloads {
		return "minReplicas: 0" + awaitsUpgrade, nil
	}
	needs := featuresOf(obj)
	if len(needs) > 0 {
		had := featuresOf(old)
		needs = slices.DeleteFunc(needs, func(n nodefeature.Need) bool { return slices.Contains(had, n) })
	}
	if len(needs) == 0 {
		return "", nil
	}
	for _, need := range needs {
		if v.Level() < levelOf(need) {
			return need.Field + awaitsUpgrade, nil
		}
	}
	pod, isPod := obj.(*corev1.Pod)
	if !isPod || pod.Spec.NodeName == "" {
		return "", nil
	}
	node, found, err := Get[*corev1.Node](d, v, "nodes", "", pod.Spec.NodeName)
	if err != nil || !found {
		return "", err
	}
	if need := nodefeature.Missing(node, needs...); need != nil {
		why = fmt.Sprintf("node %s lacks the feature %s; upgrade its agent, or see the agent's log for what the host lacks", node.Name, need)
	}
	return why, nil
}

// levelOf returns the command level from which every leader knows a node feature.
func levelOf(need nodefeature.Need) uint8 {
	switch need.Feature {
	case nodefeature.RestartRules, nodefeature.EnvFiles:
		return fsm.LevelWorkloads
	}
	return fsm.LevelVolumes
}

func featuresOf(obj runtime.Object) []nodefeature.Need {
	if _, spec := podspec.Of(obj); spec != nil {
		return nodefeature.Needs(spec)
	}
	return nil
}
