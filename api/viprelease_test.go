package api

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestForeignStatusReleasesTheVIP(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a", Annotations: map[string]string{wire.AnnotationVIPOwner: "w1"}}}
	s.Spec.Type = corev1.ServiceTypeLoadBalancer
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.10", IPMode: new(corev1.LoadBalancerIPModeVIP)}}
	f.put(s)
	f.want(f.do("PATCH", services+"/a/status", mergePatch, `{"metadata":{"annotations":{"a":"b"}}}`), 200, wire.AnnotationVIPOwner)
	r := f.want(f.do("PATCH", services+"/a/status", mergePatch, `{"status":{"loadBalancer":{"ingress":[{"ip":"198.51.100.1"}]}}}`), 200, "198.51.100.1")
	if annotations, _ := r.at("metadata.annotations").(map[string]any); annotations[wire.AnnotationVIPOwner] != nil {
		t.Errorf("annotations %v", annotations)
	}
}
