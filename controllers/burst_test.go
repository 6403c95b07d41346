package controllers

import (
	"fmt"
	"math"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The ReplicaSets of a Deployment get a label that its selector may exclude.
func TestDeploymentThatExcludesItsReplicaSets(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		d := testDeployment("web", 1)
		d.Spec.Selector.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "pod-template-hash", Operator: metav1.LabelSelectorOpDoesNotExist}}
		d = create(c, d)
		c.settle(planReplication)
		if n, why := len(all[*appsv1.ReplicaSet](c, resReplicaSets, "default")), read(c, d).Status.Conditions; n > 0 || !strings.Contains(fmt.Sprint(why), "ReplicaSetCreateError") {
			t.Errorf("%d ReplicaSets; conditions %v", n, why)
		}
	})
}

// One large template must not become gigabytes.
func TestBytesOfPodsWithoutNodesAreBounded(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		set := testReplicaSet("web", 1000)
		set.Spec.Template.Annotations = map[string]string{"large": strings.Repeat("x", 1<<20)}
		create(c, set)
		for range 5 {
			c.plan(planReplication)
		}
		if n := len(c.pods("default")); n < 1 || n > waitingBytes>>20 {
			t.Errorf("%d pods of 1 MiB wait for nodes", n)
		}
	})
}

// Anybody who may write a workload may ask for billions of pods. Those that no node takes would
// fill the memory of every server.
func TestPodsWithoutNodesAreBounded(t *testing.T) {
	parallel := testStatefulSet("web", math.MaxInt32)
	parallel.Spec.PodManagementPolicy = "Parallel"
	for name, test := range map[string]struct {
		owner   object
		planner plannerFunc
	}{
		"ReplicaSet":  {testReplicaSet("web", math.MaxInt32), planReplication},
		"StatefulSet": {parallel, planStatefulSets},
		"Job":         {testJob("web", sized(math.MaxInt32, math.MaxInt32)), planJobs},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				create(c, test.owner)
				for range 20 {
					c.plan(test.planner)
				}
				pods := c.pods("default")
				if len(pods) != podBurst {
					t.Fatalf("%d pods wait for nodes, want %d", len(pods), podBurst)
				}
				for _, pod := range pods[:7] {
					placed := pod.DeepCopy()
					placed.Spec.NodeName = "n1"
					c.must((&change{}).update(pod, placed))
				}
				c.plan(test.planner)
				if n := len(c.pods("default")); n != podBurst+7 {
					t.Errorf("%d pods after 7 got a node, want %d", n, podBurst+7)
				}
			})
		})
	}
}
