package controllers

import (
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Anybody can write the UID of somebody else's workload into an owner reference. In another
// namespace that neither counts as one of its pods nor keeps it from having its own.
func TestStrangersDoNotCount(t *testing.T) {
	for name, test := range map[string]struct {
		owner   object
		planner plannerFunc
	}{
		"ReplicaSet":  {testReplicaSet("web", 1), planReplication},
		"StatefulSet": {testStatefulSet("web", 1), planStatefulSets},
		"DaemonSet":   {testDaemonSet("web"), planDaemonSets},
		"Job":         {testJob("web", sized(1, 1)), planJobs},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				create(c, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "elsewhere"}})
				edit(c, create(c, testNode("n1")), asReady)
				owner := create(c, test.owner)
				forged := testPod("web-0", map[string]string{"app": "web"})
				forged.Namespace, forged.Spec.NodeName = "elsewhere", "n1"
				ownedBy(forged, owner)
				forged = create(c, forged)
				c.settle(test.planner)
				if n := len(c.activePods("default")); n != 1 {
					t.Errorf("it has %d pods, want 1", n)
				}
				if now := read(c, forged); now.ResourceVersion != forged.ResourceVersion {
					t.Errorf("the pod of another namespace was changed: %+v", now.ObjectMeta)
				}
			})
		})
	}
	t.Run("CronJob", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			create(c, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "elsewhere"}})
			cron := create(c, testCronJob(batchv1.ForbidConcurrent))
			forged := testJob("forged", sized(1, 1))
			forged.Namespace = "elsewhere"
			ownedBy(forged, cron)
			create(c, forged)
			c.everyMinute(1, planCronJobs, planJobs, planCronJobs)
			if n := len(c.jobs()); n != 1 {
				t.Errorf("it has started %d Jobs, want 1", n)
			}
		})
	})
}
