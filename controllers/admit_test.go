package controllers

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/fsm"
)

// admitted calls a planner as the runner does.
func admitted(planner plannerFunc, w *world) (*plan, error) {
	return newAdmitter(context.Background(), admission.New(admission.Config{Decoder: w.decoder}), w, nil, false).plan(planner)
}

func TestCountQuotasHoldForEveryKind(t *testing.T) {
	for kind, owner := range map[string]func(string) object{
		resReplicaSets:         func(name string) object { return testDeployment(name, 1) },
		resControllerRevisions: func(name string) object { return testStatefulSet(name, 1) },
	} {
		live(t, func(t *testing.T, c *testCluster, _ map[string]chan struct{}) {
			q, name := podQuota(100), corev1.ResourceName("count/"+kind)
			q.Spec.Hard[name] = apiresource.MustParse("1")
			create(c, q)
			for i := range 3 {
				create(c, owner(fmt.Sprint("web", i)))
			}
			time.Sleep(30 * time.Second)
			if n := c.store.View().Count(kind, "default"); n != 1 || !slices.Contains(c.reasons(), "FailedCreate") {
				t.Errorf("%d %s, want 1; events %v", n, kind, c.reasons())
			}
			for _, d := range all[*appsv1.Deployment](c, resDeployments, "default") {
				if got := conditionOf(&d.Status, appsv1.DeploymentProgressing); d.Status.Replicas == 0 && !strings.Contains(got.Message, "exceeded quota") {
					t.Errorf("%s: %+v", d.Name, got)
				}
			}
			edit(c, q, func(q *corev1.ResourceQuota) { q.Spec.Hard[name] = apiresource.MustParse("3") })
			c.until(2*time.Second, "pods after the quota was raised", func() bool { return len(c.pods("default")) == 3 })
		})
	}
}

func TestConflictingOwnerLeavesTheQuotaBatch(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		q := create(c, podQuota(100))
		for i := range 5 {
			create(c, testReplicaSet(fmt.Sprint("web-", i), 2))
		}
		env := c.env()
		r := newRunner(env, replicationController(env.Config))
		env.Propose = func(ctx context.Context, command fsm.Command) (fsm.Result, error) {
			edit(c, testReplicaSet("web-0", 0), func(s *appsv1.ReplicaSet) { s.Spec.MinReadySeconds++ })
			return c.propose(ctx, command)
		}
		if err := r.pass(t.Context(), r.current(), []fsm.Key{everything}, &reconcileResult{}); err != nil {
			t.Fatal(err)
		}
		if used := read(c, q).Status.Used.Pods().Value(); len(c.pods("")) != 8 || used != 8 {
			t.Errorf("%d pods, %d charged, want 8", len(c.pods("")), used)
		}
	})
}

// conditionOf returns a Deployment's condition of that type, or nil.
func conditionOf(status *appsv1.DeploymentStatus, kind appsv1.DeploymentConditionType) *appsv1.DeploymentCondition {
	if i := slices.IndexFunc(status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == kind }); i >= 0 {
		return &status.Conditions[i]
	}
	return nil
}
