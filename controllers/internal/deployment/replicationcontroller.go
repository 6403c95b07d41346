package deployment

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// replicationController plans a ReplicationController as the ReplicaSet that it is under
// another name.
func (r *pass) replicationController(rc *corev1.ReplicationController) []*plan.Change {
	template := rc.Spec.Template
	if template == nil {
		template = &corev1.PodTemplateSpec{} // validation rejects it
	}
	return r.replicate(&replicator{
		owner: rc, source: "replication-controller", selector: &metav1.LabelSelector{MatchLabels: rc.Spec.Selector}, template: template,
		replicas: int(ptr.Deref(rc.Spec.Replicas, 1)), minReady: rc.Spec.MinReadySeconds, status: replicaSetStatus(&rc.Status),
		withStatus: func(status *appsv1.ReplicaSetStatus) plan.Object {
			updated := rc.DeepCopy()
			updated.Status = corev1.ReplicationControllerStatus{
				Replicas: status.Replicas, FullyLabeledReplicas: status.FullyLabeledReplicas, ReadyReplicas: status.ReadyReplicas,
				AvailableReplicas: status.AvailableReplicas, ObservedGeneration: status.ObservedGeneration,
			}
			for _, c := range status.Conditions {
				updated.Status.Conditions = append(updated.Status.Conditions, corev1.ReplicationControllerCondition{
					Type: corev1.ReplicationControllerConditionType(c.Type), Status: c.Status,
					LastTransitionTime: c.LastTransitionTime, Reason: c.Reason, Message: c.Message})
			}
			return updated
		},
	})
}

func replicaSetStatus(s *corev1.ReplicationControllerStatus) *appsv1.ReplicaSetStatus {
	status := &appsv1.ReplicaSetStatus{
		Replicas: s.Replicas, FullyLabeledReplicas: s.FullyLabeledReplicas, ReadyReplicas: s.ReadyReplicas,
		AvailableReplicas: s.AvailableReplicas, ObservedGeneration: s.ObservedGeneration,
	}
	for _, c := range s.Conditions {
		status.Conditions = append(status.Conditions, appsv1.ReplicaSetCondition{
			Type: appsv1.ReplicaSetConditionType(c.Type), Status: c.Status,
			LastTransitionTime: c.LastTransitionTime, Reason: c.Reason, Message: c.Message})
	}
	return status
}
