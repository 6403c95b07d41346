package autoscaler

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// TestUsageThatIsNotKnown: what is missing never makes a change larger.
func TestUsageThatIsNotKnown(t *testing.T) {
	now := metav1.Now()
	noMetrics := func(p *corev1.Pod, u *wire.Usage) { delete(u.Pods, string(p.UID)) }
	fresh := func(p *corev1.Pod, _ *wire.Usage) {
		p.Status.StartTime = &now
		podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: "False"}, now)
	}
	waits := func(p *corev1.Pod, _ *wire.Usage) { p.Status.Phase = corev1.PodPending }
	for _, c := range []struct {
		name string
		each int // what each of four pods uses, of 100
		odd  int // how many of them are out of the ordinary
		how  func(*corev1.Pod, *wire.Usage)
		want int32
	}{
		{"all are known", 100, 0, nil, 8},
		{"one counts as idle", 100, 1, noMetrics, 6},
		{"two starting ones count as idle", 150, 2, fresh, 6},
		{"a waiting one counts as idle", 100, 1, waits, 6},
		{"enough if the others are idle", 90, 2, fresh, 4},
		{"fewer if all are idle", 10, 0, nil, 1},
		{"one counts as busy", 10, 1, noMetrics, 3},
		{"two count as busy", 10, 2, noMetrics, 4},
		{"a starting one does not hold the others", 10, 1, fresh, 1},
		{"within the tolerance", 54, 0, nil, 4},
		{"beyond it", 56, 0, nil, 5},
		{"nothing is known", 100, 4, noMetrics, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			scalingTest(t, 4, func(a *autoscalingv2.HorizontalPodAutoscaler) {
				a.Spec.Behavior = &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleDown: &autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: ptr.To[int32](0)}}
			}, func(s *scaling) {
				s.load = 4 * c.each
				time.Sleep(time.Minute)
				usage := s.usage()
				for _, pod := range s.ActivePods("default")[:c.odd] {
					plantest.Edit(s.Cluster, pod, func(p *corev1.Pod) { c.how(p, usage["w1"]) })
				}
				if got := s.lookWith(usage); got != c.want {
					t.Errorf("%d replicas, want %d", got, c.want)
				}
			})
		})
	}
}

func TestMetricsOfAutoscalers(t *testing.T) {
	requests := autoscalingv2.MetricSpec{Type: autoscalingv2.PodsMetricSourceType, Pods: &autoscalingv2.PodsMetricSource{
		Metric: autoscalingv2.MetricIdentifier{Name: "requests"}, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: ptr.To(apiresource.MustParse("5"))}}}
	for _, c := range []struct {
		name    string
		metrics []autoscalingv2.MetricSpec
		want    int32
		reason  string // of ScalingActive
	}{
		{"a container", []autoscalingv2.MetricSpec{plantest.UtilizationMetric("cpu", "main", 50)}, 4, "ValidMetricFound"},
		{"no such container", []autoscalingv2.MetricSpec{plantest.UtilizationMetric("cpu", "other", 50)}, 2, "FailedGetContainerResourceMetric"},
		{"an average", []autoscalingv2.MetricSpec{averageOf("cpu", "20m")}, 10, "ValidMetricFound"},
		{"the one that asks for most", []autoscalingv2.MetricSpec{averageOf("memory", "10M"), plantest.UtilizationMetric("cpu", "", 50), averageOf("memory", "60M")}, 10, "ValidMetricFound"},
		{"none that can be had", []autoscalingv2.MetricSpec{requests}, 2, "FailedGetPodsMetric"},
		{"more in spite of one that cannot be had", []autoscalingv2.MetricSpec{requests, plantest.UtilizationMetric("cpu", "", 50)}, 4, "ValidMetricFound"},
		{"but no fewer", []autoscalingv2.MetricSpec{plantest.UtilizationMetric("cpu", "", 400), requests}, 2, "FailedGetPodsMetric"},
		{"disks are not measured", []autoscalingv2.MetricSpec{plantest.UtilizationMetric("ephemeral-storage", "", 50)}, 2, "FailedGetResourceMetric"},
	} {
		t.Run(c.name, func(t *testing.T) {
			scalingTest(t, 2, func(a *autoscalingv2.HorizontalPodAutoscaler) { a.Spec.Metrics = c.metrics }, func(s *scaling) {
				s.load = 200
				s.look()
				if got := s.look(); got != c.want {
					t.Errorf("%d replicas, want %d", got, c.want)
				}
				status := corev1.ConditionTrue
				if c.reason != "ValidMetricFound" {
					status = corev1.ConditionFalse
					if events := plantest.All[*corev1.Event](s.Cluster, res.Events, "default"); !slices.ContainsFunc(events, func(e *corev1.Event) bool { return e.Reason == c.reason }) {
						t.Errorf("no event %s", c.reason)
					}
				}
				s.says(autoscalingv2.ScalingActive, status, c.reason)
			})
		})
	}
}

// TestMeasurementsStayOutOfTheLog: usage that goes up and down near the target costs no
// command, and a rescale that was rejected is not remembered.
func TestMeasurementsStayOutOfTheLog(t *testing.T) {
	scalingTest(t, 4, nil, func(s *scaling) {
		s.load = 200
		s.look()
		before := s.Store.View().Revision()
		for i := range 20 {
			s.load = 196 + i%9
			s.look()
		}
		if now := s.Store.View().Revision(); now != before {
			t.Errorf("%d revisions for small changes of the usage", now-before)
		}
		s.load = 175
		s.look()
		if s.Store.View().Revision() == before {
			t.Error("the status does not follow the usage")
		}
	})
}

// TestOnlyNodesWithPodsOfAutoscalersAreAsked for what they use, and one that does not
// answer does not hide the others.
func TestOnlyNodesWithPodsOfAutoscalersAreAsked(t *testing.T) {
	scalingTest(t, 2, nil, func(s *scaling) {
		plantest.Create(s.Cluster, plantest.Deployment("other", 1))
		s.work()
		for _, pod := range s.ActivePods("default") {
			plantest.Edit(s.Cluster, pod, func(p *corev1.Pod) { p.Spec.NodeName = "of-" + p.Labels["app"] })
		}
		var asked []string
		sources := Sources{Index: s.Index, Logger: plantest.QuietLogger()}
		sources.Usage = func(_ context.Context, nodes []string) (map[string]*wire.Usage, error) {
			asked = nodes
			return s.usage(), errors.New("a node does not answer")
		}
		w := s.World()
		if usage := sources.gatherUsage(t.Context(), w); !slices.Equal(asked, []string{"of-web"}) || len(usage) != 1 {
			t.Errorf("asked %v, and know of %d", asked, len(usage))
		}
		plantest.Remove(s.Cluster, s.hpa)
		asked = nil
		sources.gatherUsage(t.Context(), w)
		if asked != nil {
			t.Errorf("without autoscalers %v are asked", asked)
		}
	})
}

// TestPodsOfOtherNamespacesDoNotCount, even if they say that they belong to the target.
func TestPodsOfOtherNamespacesDoNotCount(t *testing.T) {
	scalingTest(t, 2, nil, func(s *scaling) {
		plantest.Create(s.Cluster, plantest.Namespace("other"))
		claims := plantest.Pod("claims", nil)
		claims.Namespace, claims.OwnerReferences = "other", s.ActivePods("default")[0].OwnerReferences
		plantest.Create(s.Cluster, claims)
		s.load = 200
		time.Sleep(time.Minute)
		s.Plan(plantest.Gathering(measurements{usage: s.usage()}, s.state.plan))
		if n := *plantest.Read(s.Cluster, s.deployment).Spec.Replicas; n != 4 {
			t.Errorf("%d replicas, want 4: the pod of another namespace counts as idle, or for its missing request", n)
		}
	})
}
