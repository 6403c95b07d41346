package resource

import (
	"testing"

	policyv1 "k8s.io/api/policy/v1"
)

func TestUnhealthyPodIsEvictableIfAHealthyOneIs(t *testing.T) {
	b := &policyv1.PodDisruptionBudget{Status: policyv1.PodDisruptionBudgetStatus{CurrentHealthy: 2, DisruptionsAllowed: 2}}
	if !Evictable(true, b) || !Evictable(false, b) {
		t.Errorf("a budget that needs no healthy pod refuses an eviction: %+v", b.Status)
	}
}
