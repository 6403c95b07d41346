package index

import (
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Unreachable is the nodes whose verdict is not wire.Reachable.
var Unreachable = term("unreachable")

// IsUnreachable reports whether the node of that name is in Unreachable.
func (s *Snapshot) IsUnreachable(node string) bool {
	return s.Has(fsm.Key{Resource: nodes, Name: node}, Unreachable)
}

// withUnreachable returns the pods of gone, and those of the budget that are on Unreachable nodes.
func (s *Snapshot) withUnreachable(d *resource.Decoder, gone map[types.UID]bool, b *policyv1.PodDisruptionBudget) (map[types.UID]bool, error) {
	if s.Count(Unreachable, 1) == 0 {
		return gone, nil
	}
	selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
	if err != nil {
		return nil, fmt.Errorf("selector of PodDisruptionBudget %s: %w", b.Name, err)
	}
	all := map[types.UID]bool{}
	maps.Copy(all, gone)
	for stored := range s.Select(pods, b.Namespace, selector) {
		obj, err := d.Decode(stored)
		if err != nil {
			return nil, err
		}
		if pod, ok := obj.(*corev1.Pod); ok && s.IsUnreachable(pod.Spec.NodeName) {
			all[pod.UID] = true
		}
	}
	return all, nil
}
