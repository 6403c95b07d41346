package autoscaler

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// wantForQueue requires a replica count after one pass of a new leader. No new pod becomes ready.
func (s *scaling) wantForQueue(length string, want int32) {
	s.T.Helper()
	time.Sleep(time.Minute)
	const url = "external.metrics.k8s.io/v1beta1/namespaces/default/queue?"
	sources := Sources{Adapter: testAdapter{url: url, items: "[{value: " + length + "}]"}, Index: s.Index}
	s.Plan(func(w *plan.World) (*plan.Plan, error) {
		sources.gather(s.T.Context(), w)
		return (&controller{}).plan(w)
	})
	if got := *plantest.Read(s.Cluster, s.deployment).Spec.Replicas; got != want {
		s.T.Fatalf("%d replicas for a queue of %s, want %d", got, length, want)
	}
}

func TestAutoscalerScalesToZero(t *testing.T) {
	type hpa = autoscalingv2.HorizontalPodAutoscaler
	const spec = `{minReplicas: 0, behavior: {scaleDown: {stabilizationWindowSeconds: 0}},
  metrics: [{type: External, external: {metric: {name: queue}, target: %s}}]}`
	scaleByHand := func(s *scaling, n int32) {
		plantest.Edit(s.Cluster, s.deployment, func(d *appsv1.Deployment) { d.Spec.Replicas = &n })
	}
	for name, fromZero := range map[string]func(*scaling){
		"load returns": func(s *scaling) {
			s.wantForQueue("0", 0)
			s.wantForQueue("25", 3)
			s.says(autoscalingv2.ScaledToZero, "False", "NotScaledToZero")
		},
		"the first pod is slow": func(s *scaling) {
			s.wantForQueue("1", 1)
			s.wantForQueue("1", 1)
		},
		"the adapter fails": func(s *scaling) {
			s.wantForQueue("null", 0)
			s.says(autoscalingv2.ScalingActive, "False", "FailedGetExternalMetric")
			s.wantForQueue("10", 1)
		},
		"a CPU metric has no value": func(s *scaling) {
			cpu := averageOf("cpu", "1")
			plantest.Edit(s.Cluster, s.hpa, func(h *hpa) { h.Spec.Metrics = append(h.Spec.Metrics, cpu) })
			s.wantForQueue("25", 3)
		},
		"only a percentage is allowed": func(s *scaling) {
			double := []autoscalingv2.HPAScalingPolicy{{Type: "Percent", Value: 100, PeriodSeconds: 15}}
			plantest.Edit(s.Cluster, s.hpa, func(h *hpa) { h.Spec.Behavior.ScaleUp.Policies = double })
			s.wantForQueue("25", 1)
		},
		"the minimum rises": func(s *scaling) {
			plantest.Edit(s.Cluster, s.hpa, func(h *hpa) { h.Spec.MinReplicas = new(int32(2)) })
			s.wantForQueue("0", 2)
		},
		"zero by hand pauses": func(s *scaling) {
			scaleByHand(s, 1)
			s.wantForQueue("10", 1)
			scaleByHand(s, 0)
			s.wantForQueue("25", 0)
			s.says(autoscalingv2.ScalingActive, "False", "ScalingDisabled")
		},
	} {
		for _, target := range []string{"{type: Value, value: 10}", "{type: AverageValue, averageValue: 10}"} {
			t.Run(name+" "+target, func(t *testing.T) {
				scalingTest(t, 2, func(h *hpa) {
					h.Spec.Metrics = nil
					if err := yaml.Unmarshal(fmt.Appendf(nil, spec, target), &h.Spec); err != nil {
						t.Error(err)
					}
				}, func(s *scaling) {
					s.wantForQueue("0", 0)
					s.says(autoscalingv2.ScaledToZero, "True", "ScaledToZero")
					s.work()
					fromZero(s)
				})
			})
		}
	}
}
