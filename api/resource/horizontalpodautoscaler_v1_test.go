package resource

import (
	"testing"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestHeavyAnnotationOfAutoscaler: what version 1 keeps in an annotation is no lighter than the
// fields of version 2. To read 1e-2147483648 would take a processor for hours.
func TestHeavyAnnotationOfAutoscaler(t *testing.T) {
	for _, name := range []string{"averageValue", "AVERAGEVALUE"} {
		a := &autoscalingv1.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{
			annotationNewer: `{"metrics":[{"type":"Resource","resource":{"name":"memory","target":{"type":"AverageValue","` + name + `":"1e-100"}}}]}`}}}
		if newer, err := readNewer(a); err == nil && newer.Metrics[0].Resource.Target.AverageValue != nil {
			t.Errorf("%s is read", name)
		}
	}
}
