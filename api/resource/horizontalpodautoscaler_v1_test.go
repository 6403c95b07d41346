package resource

import (
	"testing"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestHeavyAnnotationOfAutoscaler checks that the decoded size limit also applies to the v2 fields in
// the annotation of v1. Parsing 1e-2147483648 would take hours of CPU time.
func TestHeavyAnnotationOfAutoscaler(t *testing.T) {
	for _, name := range []string{"averageValue", "AVERAGEVALUE"} {
		a := &autoscalingv1.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{
			annotationV2Fields: `{"metrics":[{"type":"Resource","resource":{"name":"memory","target":{"type":"AverageValue","` + name + `":"1e-100"}}}]}`}}}
		if v2, err := parseV2Fields(a); err == nil && v2.Metrics[0].Resource.Target.AverageValue != nil {
			t.Errorf("%s is read", name)
		}
	}
}
