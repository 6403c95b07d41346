package resource

import (
	"maps"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestUpdateKeepsTheDataNodes(t *testing.T) {
	for _, updated := range []runtime.Object{&appsv1.Deployment{}, &appsv1.StatefulSet{}, &appsv1.ReplicaSet{}, &corev1.ReplicationController{}} {
		old, record := updated.DeepCopyObject(), DataNodes{OnlyReplicaKey: "w1"}
		record.WriteTo(old.(metav1.Object))
		ForObject(old).PrepareForUpdate(updated, old)
		meta := updated.(metav1.Object)
		if got := DataNodesOf(meta); !maps.Equal(got, record) || meta.GetGeneration() != 0 {
			t.Errorf("%T: the record is %v, and the generation %d", old, got, meta.GetGeneration())
		}
	}
}
