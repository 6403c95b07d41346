package deployment

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestReplicationControllers(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *plantest.Cluster, *corev1.ReplicationController){
		"rc-adopt": func(t *testing.T, c *plantest.Cluster, rc *corev1.ReplicationController) {
			if ref := plan.ControllerOf(plantest.Read(c, plantest.Pod("mine", nil))); ref == nil || ref.UID != rc.UID || ref.APIVersion != "v1" || ref.Kind != "ReplicationController" {
				t.Errorf("the pod belongs to %v", ref)
			}
			if s := plantest.Read(c, rc).Status; s.Replicas != 2 || s.FullyLabeledReplicas != 2 || s.ObservedGeneration != 1 {
				t.Errorf("status %+v", s)
			}
		},
		"rc-release": func(t *testing.T, c *plantest.Cluster, _ *corev1.ReplicationController) {
			plantest.Edit(c, plantest.Pod("mine", nil), func(p *corev1.Pod) { p.Labels["app"] = "other" })
			c.Settle(Plan)
			if ref := plan.ControllerOf(plantest.Read(c, plantest.Pod("mine", nil))); ref != nil || len(c.Pods("default")) != 3 {
				t.Errorf("the pod belongs to %v, one of %d", ref, len(c.Pods("default")))
			}
		},
		"rc-surface-quota-failure": func(t *testing.T, c *plantest.Cluster, rc *corev1.ReplicationController) {
			const label = "pod-security.kubernetes.io/enforce" // a refusal as good as that of a quota
			plantest.Edit(c, plantest.Namespace("default"), func(ns *corev1.Namespace) { ns.Labels[label] = "restricted" })
			plantest.Edit(c, rc, func(rc *corev1.ReplicationController) { n := int32(3); rc.Spec.Replicas = &n })
			c.Settle(Plan)
			if s := plantest.Read(c, rc).Status.Conditions; len(s) != 1 || s[0].Type != corev1.ReplicationControllerReplicaFailure ||
				s[0].Reason != "FailedCreate" || !strings.Contains(s[0].Message, "is forbidden") {
				t.Errorf("conditions %+v", s)
			}
			plantest.Edit(c, rc, func(rc *corev1.ReplicationController) { n := int32(2); rc.Spec.Replicas = &n })
			c.Settle(Plan)
			if s := plantest.Read(c, rc).Status.Conditions; len(s) != 0 {
				t.Errorf("conditions once there are enough pods %+v", s)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				plantest.Create(c, plantest.Pod("mine", map[string]string{"app": "web"}))
				replicas, template := int32(2), plantest.Template("web", "v1")
				rc := plantest.Create(c, &corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
					Spec: corev1.ReplicationControllerSpec{Replicas: &replicas, Template: &template}})
				c.Settle(Plan)
				test(t, c, rc)
			})
		})
	}
}
