package servicespec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

func TestABorrowerNamesNoOwnerOfTheVIP(t *testing.T) {
	old := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer}}
	old.Status.Conditions = []metav1.Condition{{Type: lentports.Condition}}
	old.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	updated := old.DeepCopy()
	updated.Annotations = map[string]string{wire.AnnotationVIPOwner: "w3", vipstate.Annotation: "standby=w2", "note": "stays"}
	if KeepAllocated(updated, old); len(updated.Annotations) != 1 {
		t.Errorf("it has %v", updated.Annotations)
	}
}
