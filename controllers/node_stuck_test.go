package controllers

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

func TestStuckPodsLeaveANodeThatCannotStartThem(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		nodes := c.healthy("w1", "w2")
		pod := func(name, owner string, runs bool, tolerations ...corev1.Toleration) *corev1.Pod {
			return edit(c, c.podOn(name, "w1", tolerations...), func(p *corev1.Pod) {
				if owner != "" {
					p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: owner, Name: "o", UID: "o", Controller: ptr.To(true)}}
				}
				p.Status = corev1.PodStatus{Phase: corev1.PodPending}
				if runs { // but is not ready
					p.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}}
				}
			})
		}
		stuck := pod("stuck", "ReplicaSet", false)
		stay := []*corev1.Pod{pod("runs", "ReplicaSet", true), pod("bare", "", false), pod("daemon", "DaemonSet", false),
			pod("tolerant", "ReplicaSet", false, corev1.Toleration{Operator: corev1.TolerationOpExists})}
		edit(c, nodes[0], func(n *corev1.Node) {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: conditionCannotStart, Status: corev1.ConditionTrue})
		})
		time.Sleep(stuckPodMinAge + time.Second)
		c.hear("w1", "w2")
		for _, cordoned := range []bool{true, false} {
			edit(c, nodes[1], func(n *corev1.Node) { n.Spec.Unschedulable = cordoned })
			c.settle(planNodes)
			if deleted := read(c, stuck).DeletionTimestamp != nil; deleted == cordoned || !hasTaint(read(c, nodes[0]), taintCannotStart, corev1.TaintEffectNoSchedule) {
				t.Errorf("the other node is cordoned: %v; deleted: %v; taints %v", cordoned, deleted, read(c, nodes[0]).Spec.Taints)
			}
		}
		for _, p := range stay {
			if read(c, p).DeletionTimestamp != nil {
				t.Errorf("pod %s was deleted", p.Name)
			}
		}
		edit(c, nodes[0], func(n *corev1.Node) { n.Status.Conditions = n.Status.Conditions[:len(n.Status.Conditions)-1] })
		if c.settle(planNodes); len(read(c, nodes[0]).Spec.Taints) > 0 {
			t.Errorf("taints after the recovery: %v", read(c, nodes[0]).Spec.Taints)
		}
	})
}
