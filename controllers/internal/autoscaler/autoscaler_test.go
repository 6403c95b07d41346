package autoscaler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

func averageOf(name corev1.ResourceName, q string) autoscalingv2.MetricSpec {
	value := apiresource.MustParse(q)
	return autoscalingv2.MetricSpec{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
		Name: name, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: &value}}}
}

// scaling is a Deployment with an autoscaler, whose pods use what the test says.
type scaling struct {
	*plantest.Cluster
	deployment *appsv1.Deployment
	hpa        *autoscalingv2.HorizontalPodAutoscaler
	// load is what all pods together use, in thousandths of a core. Each one
	// requests 100 of them, and 100 MB.
	load  int
	state *controller
}

func newScaling(c *plantest.Cluster, replicas int32, change func(*autoscalingv2.HorizontalPodAutoscaler)) *scaling {
	d := plantest.Deployment("web", replicas)
	d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{
		corev1.ResourceCPU: apiresource.MustParse("100m"), corev1.ResourceMemory: apiresource.MustParse("100M")}
	hpa := plantest.Autoscaler("web", 1, 10)
	if change != nil {
		change(hpa)
	}
	s := &scaling{Cluster: c, state: &controller{}, deployment: plantest.Create(c, d), hpa: plantest.Create(c, hpa)}
	s.work()
	return s
}

// work lets the other controllers and the agents catch up, until all pods are warm.
func (s *scaling) work() {
	s.Settle(deployment.Plan)
	for _, pod := range s.ActivePods("default") {
		if !podutil.Ready(pod) {
			plantest.Edit(s.Cluster, pod, func(p *corev1.Pod) {
				p.Spec.NodeName, p.Status.StartTime = "w1", ptr.To(metav1.NewTime(time.Now().Add(-time.Hour)))
			})
			s.RunPod(plantest.Read(s.Cluster, pod))
		}
	}
}

// usage is what an agent would say now: the load is spread evenly.
func (s *scaling) usage() map[string]*wire.Usage {
	u := &wire.Usage{Time: time.Now(), Window: 15 * time.Second, Pods: map[string]map[string]wire.Used{}}
	var running []*corev1.Pod
	for _, pod := range s.ActivePods("default") {
		if podutil.Ready(pod) {
			running = append(running, pod)
		}
	}
	for _, pod := range running {
		u.Pods[string(pod.UID)] = map[string]wire.Used{"main": {CPU: uint64(s.load) * 1e6 / uint64(len(running)), Memory: 50e6}}
	}
	return map[string]*wire.Usage{"w1": u}
}

// look is one pass of the controller, after its period.
func (s *scaling) look() int32 {
	s.T.Helper()
	time.Sleep(s.Config.AutoscalerPeriod)
	return s.lookWith(s.usage())
}

func (s *scaling) lookWith(usage map[string]*wire.Usage) int32 {
	s.T.Helper()
	s.Plan(plantest.Gathering(measurements{usage: usage}, s.state.plan))
	s.work()
	return *plantest.Read(s.Cluster, s.deployment).Spec.Replicas
}

// says fails the test unless the autoscaler has a condition with that reason.
func (s *scaling) says(kind autoscalingv2.HorizontalPodAutoscalerConditionType, status corev1.ConditionStatus, reason string) {
	s.T.Helper()
	conditions := plantest.Read(s.Cluster, s.hpa).Status.Conditions
	if !slices.ContainsFunc(conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool {
		return c.Type == kind && c.Status == status && c.Reason == reason
	}) {
		s.T.Errorf("no condition %s=%s %s in %+v", kind, status, reason, conditions)
	}
}

func scalingTest(t *testing.T, replicas int32, change func(*autoscalingv2.HorizontalPodAutoscaler), test func(*scaling)) {
	t.Helper()
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) { test(newScaling(c, replicas, change)) })
}

func TestAutoscalerFollowsTheLoad(t *testing.T) {
	scalingTest(t, 2, nil, func(s *scaling) {
		s.load = 100 // at the target
		if n := s.look(); n != 2 {
			t.Fatalf("%d replicas at the target", n)
		}
		s.says(autoscalingv2.AbleToScale, "True", "ReadyForNewScale")
		s.says(autoscalingv2.ScalingActive, "True", "ValidMetricFound")
		s.says(autoscalingv2.ScalingLimited, "False", "DesiredWithinRange")

		s.load = 290
		if n := s.look(); n != 6 {
			t.Fatalf("%d replicas, want 6 for 290 of 50 each", n)
		}
		s.says(autoscalingv2.AbleToScale, "True", "SucceededRescale")
		s.WantEvents("SuccessfulRescale", 1, "HorizontalPodAutoscaler web horizontal-pod-autoscaler x1: New size: 6; reason: cpu resource utilization (percentage of request) above target")
		status := plantest.Read(s.Cluster, s.hpa).Status
		if status.CurrentReplicas != 2 || status.DesiredReplicas != 6 || *status.CurrentMetrics[0].Resource.Current.AverageUtilization != 145 {
			t.Errorf("status %+v", status)
		}

		s.load = 2000
		if n := s.look(); n != 10 {
			t.Errorf("%d replicas, want the most", n)
		}
		s.says(autoscalingv2.ScalingLimited, "True", "TooManyReplicas")

		s.load = 0
		quiet := time.Now()
		for s.look() == 10 {
			if time.Since(quiet) < 5*time.Minute {
				s.says(autoscalingv2.AbleToScale, "True", "ScaleDownStabilized")
			}
		}
		if took := time.Since(quiet); took < 5*time.Minute || took > 5*time.Minute+2*s.Config.AutoscalerPeriod {
			t.Errorf("fewer replicas after %s without load", took)
		}
		if n := *plantest.Read(s.Cluster, s.deployment).Spec.Replicas; n != 1 {
			t.Errorf("%d replicas without load", n)
		}
		s.says(autoscalingv2.ScalingLimited, "True", "TooFewReplicas")
	})
}

// TestNewLeaderScalesNoEarlier: a leader that dies takes its memory of the load with it.
func TestNewLeaderScalesNoEarlier(t *testing.T) {
	scalingTest(t, 4, func(a *autoscalingv2.HorizontalPodAutoscaler) {
		a.Spec.Behavior = resource.ScalingBehavior(&autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleUp: &autoscalingv2.HPAScalingRules{
			Policies: []autoscalingv2.HPAScalingPolicy{{Type: autoscalingv2.PodsScalingPolicy, Value: 1, PeriodSeconds: 600}}}})
	}, func(s *scaling) {
		s.load = 1000
		if n := s.look(); n != 5 {
			t.Fatalf("%d replicas, want one more", n)
		}
		raised := time.Now()
		s.state = &controller{}
		for s.look() == 5 {
		}
		if took := time.Since(raised); took < 600*time.Second || took > 600*time.Second+2*s.Config.AutoscalerPeriod {
			t.Errorf("the next leader went on after %s", took)
		}
		s.load = 0
		for range 19 {
			s.look()
		}
		s.state = &controller{}
		died := time.Now()
		for s.look() == 6 {
		}
		if took := time.Since(died); took < 5*time.Minute {
			t.Errorf("a new leader gave up replicas %s after it came", took)
		}
	})
}

func TestScalingRules(t *testing.T) {
	policies := func(choice autoscalingv2.ScalingPolicySelect, all ...autoscalingv2.HPAScalingPolicy) *autoscalingv2.HPAScalingRules {
		return &autoscalingv2.HPAScalingRules{SelectPolicy: &choice, Policies: all, StabilizationWindowSeconds: ptr.To[int32](0)}
	}
	pods := autoscalingv2.HPAScalingPolicy{Type: autoscalingv2.PodsScalingPolicy, Value: 3, PeriodSeconds: 30}
	percent := autoscalingv2.HPAScalingPolicy{Type: autoscalingv2.PercentScalingPolicy, Value: 50, PeriodSeconds: 30}
	slow := autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: ptr.To[int32](40)}
	for _, c := range []struct {
		name     string
		replicas int32
		load     int
		up, down *autoscalingv2.HPAScalingRules
		want     string // replicas after each pass
	}{
		{"at most four more, or twice as many", 2, 5000, nil, nil, "6 12 24 48 50"},
		{"the larger one of two policies", 4, 5000, policies("Max", pods, percent), nil, "7 7 11 11 17"},
		{"the smaller one of two policies", 4, 5000, policies("Min", pods, percent), nil, "6 6 9 9 12"},
		{"no more at all", 4, 5000, policies("Disabled", pods), nil, "4 4"},
		{"more only if it lasts", 4, 5000, &slow, nil, "4 4 4 8 16"},
		{"fewer, the larger one of two policies", 20, 0, nil, policies("Max", pods, percent), "10 10 5 5 2 2 1"},
		{"fewer, the smaller one of two policies", 20, 0, nil, policies("Min", pods, percent), "17 17 14 14 11"},
		{"no fewer at all", 20, 0, nil, policies("Disabled", pods), "20 20"},
		{"fewer only if it lasts", 20, 0, nil, &slow, "20 20 20 1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			scalingTest(t, c.replicas, func(a *autoscalingv2.HorizontalPodAutoscaler) {
				a.Spec.MaxReplicas, a.Spec.Behavior = 50, &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleUp: c.up, ScaleDown: c.down}
			}, func(s *scaling) {
				s.load = c.load
				var got []string
				for range strings.Fields(c.want) {
					got = append(got, fmt.Sprint(s.look()))
				}
				if text := strings.Join(got, " "); text != c.want {
					t.Errorf("replicas %s, want %s", text, c.want)
				}
			})
		})
	}
}

func TestTargetsOfAutoscalers(t *testing.T) {
	set, rc := plantest.ReplicaSet("web", 2), &corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: corev1.ReplicationControllerSpec{
		Replicas: ptr.To[int32](2), Selector: map[string]string{"app": "web"}, Template: ptr.To(plantest.Template("web", "v1"))}}
	stateful := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: appsv1.StatefulSetSpec{
		Replicas: ptr.To[int32](2), Selector: set.Spec.Selector, Template: plantest.Template("web", "v1")}}
	for _, target := range []plan.Object{plantest.Deployment("web", 2), set, rc, stateful} {
		kind := resource.ForObject(target)
		t.Run(kind.GVK.Kind, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				target = plantest.Create(c, target)
				hpa := plantest.Autoscaler("web", 3, 10)
				hpa.Spec.ScaleTargetRef.APIVersion, hpa.Spec.ScaleTargetRef.Kind = kind.GVK.ToAPIVersionAndKind()
				plantest.Create(c, hpa)
				c.Plan((&controller{}).plan)
				after := plantest.Read(c, target)
				if scale, err := kind.Scale.Get(after); err != nil || scale.Spec.Replicas != 3 || after.GetGeneration() != target.GetGeneration()+1 {
					t.Errorf("%+v, generation %d, %v", scale, after.GetGeneration(), err)
				}
				c.WantEvents("SuccessfulRescale", 1, "HorizontalPodAutoscaler web horizontal-pod-autoscaler x1: New size: 3; reason: Current number of replicas below Spec.MinReplicas")
			})
		})
	}
}

func TestAutoscalersThatCannotScale(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*scaling)
		kind   autoscalingv2.HorizontalPodAutoscalerConditionType
		reason string
	}{
		{"no target", func(s *scaling) { plantest.Remove(s.Cluster, s.deployment) }, autoscalingv2.AbleToScale, "FailedGetScale"},
		{"a target that has no replicas", func(s *scaling) {
			plantest.Edit(s.Cluster, s.hpa, func(a *autoscalingv2.HorizontalPodAutoscaler) { a.Spec.ScaleTargetRef.Kind = "DaemonSet" })
		}, autoscalingv2.AbleToScale, "FailedGetScale"},
		{"turned off", func(s *scaling) {
			plantest.Edit(s.Cluster, s.deployment, func(d *appsv1.Deployment) { d.Spec.Replicas = ptr.To[int32](0) })
		}, autoscalingv2.ScalingActive, "ScalingDisabled"},
		{"two for one target", func(s *scaling) {
			other := plantest.Autoscaler("web", 5, 10)
			other.Name = "other"
			plantest.Create(s.Cluster, other)
		}, autoscalingv2.ScalingActive, "AmbiguousSelector"},
	} {
		t.Run(c.name, func(t *testing.T) {
			scalingTest(t, 2, nil, func(s *scaling) {
				c.change(s)
				s.load = 1000
				s.Plan(s.state.plan)
				s.says(c.kind, corev1.ConditionFalse, c.reason)
				if s.Plan(s.state.plan) > 0 {
					t.Error("the same is written again")
				}
				if s.Exists(s.deployment) && *plantest.Read(s.Cluster, s.deployment).Spec.Replicas > 2 {
					t.Error("it was scaled")
				}
			})
		})
	}
}

func TestRefusedRescaleIsNotRemembered(t *testing.T) {
	h := newScalingHistory(time.Unix(0, 0), 2, nil)
	first, second := metav1.Unix(10, 0), metav1.Unix(20, 0)
	h.changed(first.Time, 3)
	h.confirm(&first)
	h.changed(second.Time, 4)
	h.confirm(&first)
	if len(h.changes) != 1 || h.changes[0].n != 3 {
		t.Errorf("changes %+v", h.changes)
	}
}

func TestAutoscalerOfCustomKind(t *testing.T) {
	scalingTest(t, 2, func(hpa *autoscalingv2.HorizontalPodAutoscaler) {
		hpa.Spec.ScaleTargetRef.APIVersion, hpa.Spec.ScaleTargetRef.Kind = "example.com/v1", "Widget"
	}, func(s *scaling) {
		s.look()
		s.says(autoscalingv2.AbleToScale, corev1.ConditionFalse, "FailedGetScale")
		plantest.DefineWidgets(s.Cluster, "widgets", garbage.PlanCRDs)
		widget := plantest.CreateWidget(s.Cluster, "web", 2)
		plantest.Edit(s.Cluster, widget, func(w *resource.Custom) { w.Labels = map[string]string{resource.LabelManagedBy: "Helm"} })
		s.load = 200
		s.look()
		if got := plantest.Read(s.Cluster, widget); got.Content["spec"].(map[string]any)["size"] != int64(4) || got.Generation != 3 {
			s.T.Errorf("generation %d: %v", got.Generation, got.Content)
		} else if len(got.ManagedFields) != 1 || got.ManagedFields[0].Subresource != "scale" {
			s.T.Errorf("managed fields: %v", got.ManagedFields)
		}
	})
}

func TestAutoscalerUsesPodLevelRequests(t *testing.T) {
	pod, request := plantest.Pod("p", nil), apiresource.MustParse("2")
	pod.Spec.Resources = &corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": request}}
	source := resource.MetricSource{Resource: "cpu", Target: &autoscalingv2.MetricTarget{AverageUtilization: new(int32(50))}}
	if got, _, err := podAmounts(pod, source, nil); err != nil || got.target != inUnits("cpu", request)/2 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestRequestOfZeroIsNotMissing(t *testing.T) {
	pod, request := plantest.Pod("p", nil), apiresource.MustParse("2")
	pod.Spec.Containers = []corev1.Container{
		{Name: "main", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": request}}},
		{Name: "helper", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": apiresource.MustParse("0")}}},
	}
	source := resource.MetricSource{Resource: "cpu", Target: &autoscalingv2.MetricTarget{AverageUtilization: new(int32(50))}}
	if got, _, err := podAmounts(pod, source, nil); err != nil || got.target != inUnits("cpu", request)/2 {
		t.Errorf("%+v, %v", got, err)
	}
}
