package deployment

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// siteTest is a Deployment behind a site. It also stands in for the proxies.
type siteTest struct {
	rollbackTest
	// The new pods refuse connections, or fail their requests. With outdated, the proxies have no evidence.
	refuses, fails, outdated bool
	// unscheduled keeps the new pods from starting.
	unscheduled bool
	// incomplete says that a proxy has not responded yet.
	incomplete bool

	watches  int
	since    time.Time
	evidence map[string]trial.Evidence
}

func (s *siteTest) Evidence() map[string]trial.Evidence { return maps.Clone(s.evidence) }

func (s *siteTest) Watch(_ context.Context, w trial.Watch) error {
	s.watches++
	e := trial.Evidence{Revision: w.Revision, Incomplete: s.incomplete, Report: trial.Report{Routed: !s.outdated}}
	before := s.evidence[w.ID]
	switch {
	case s.outdated:
	case s.refuses:
		e.Refusing = w.New
	case len(w.New) > 0:
		if slices.ContainsFunc(w.New, func(ip netip.Addr) bool { return !slices.Contains(before.Accepting, ip) }) {
			s.since = time.Now()
		}
		e.Accepting, e.Serving = w.New, time.Since(s.since)
		if s.fails && w.Share > 0 {
			e.Counts.Rows = []trial.Row{{Key: trial.Key{Route: "Ingress/default/web", Prefix: "GET /order"},
				New: trial.Side{Requests: 9, Failures: 9}, Old: trial.Side{Requests: 27}, Last: trial.Failure{Request: "GET /order", Status: 500}}}
		}
	}
	s.evidence = map[string]trial.Evidence{w.ID: e}
	return nil
}

func behindSite(t *testing.T, replicas int32, prepare func(*appsv1.Deployment), test func(*siteTest)) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", replicas)
		d.Spec.ProgressDeadlineSeconds = new(int32(10))
		prepare(d)
		plantest.Create(c, plantest.Service("web", intstr.FromInt32(80)))
		plantest.Create(c, siteIngress())
		s := &siteTest{rollbackTest: rollbackTest{T: t, c: c, d: plantest.Create(c, d)}}
		s.pass(70)
		test(s)
	})
}

func siteIngress() *networkingv1.Ingress {
	backend := &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web"}}
	name := metav1.ObjectMeta{Namespace: "default", Name: "web"}
	return &networkingv1.Ingress{ObjectMeta: name, Spec: networkingv1.IngressSpec{DefaultBackend: backend}}
}

// pass lets seconds pass. Each pass has a new controller, as after a change of the leader.
func (s *siteTest) pass(seconds int) {
	planner := func(w *plan.World) (*plan.Plan, error) {
		c := Controller(&s.c.Config, s)
		c.Gather(s.Context(), w)
		return c.Plan(w)
	}
	for range seconds {
		for i := 0; s.c.Plan(planner) > 0; i++ {
			if i > 100 {
				s.Fatal("the controller does not settle")
			}
		}
		s.c.RunAll(func(*corev1.Pod) bool { return !s.unscheduled })
		s.c.StopTerminating()
		time.Sleep(time.Second)
	}
}

func (s *siteTest) wantSizes(want map[string]int32) {
	s.Helper()
	sizes := s.c.ReplicaSetSizes()
	maps.DeleteFunc(sizes, func(_ string, n int32) bool { return n == 0 })
	if !maps.Equal(sizes, want) {
		s.Fatalf("the sizes are %v, want %v", sizes, want)
	}
}

func (s *siteTest) set(image string) *appsv1.ReplicaSet {
	sets := plantest.All[*appsv1.ReplicaSet](s.c, res.ReplicaSets, "default")
	return sets[slices.IndexFunc(sets, func(set *appsv1.ReplicaSet) bool { return set.Spec.Template.Spec.Containers[0].Image == image })]
}

func (s *siteTest) stalled() string {
	if c := deploymentCondition(&plantest.Read(s.c, s.d).Status, trial.ConditionStalled); c != nil {
		return c.Message
	}
	return ""
}

func unannotated(*appsv1.Deployment) {}

func TestHealthyReleasePassesItsTrial(t *testing.T) {
	for _, n := range []int32{1, 3, 8} {
		behindSite(t, n, withRollback, func(s *siteTest) {
			s.apply(plantest.WithImage("v2"))
			s.pass(25) // beyond the progress deadline
			s.wantSizes(map[string]int32{"v1": n, "v2": 1})
			if status := s.set("v2").Status; status.Replicas != 1 || status.ReadyReplicas != 0 || status.AvailableReplicas != 0 {
				s.Errorf("Helm 3 reads %+v", status)
			}
			s.pass(20)
			s.want("v2", "v2", reasonSetAvailable, 0)
			if mark := s.set("v1").Annotations[wire.AnnotationLastGood]; mark != markReplaced || !isLastGood(s.set("v2")) {
				s.Errorf("the way back has the mark %q", mark)
			}
			s.fails, s.watches = true, 0 // the old pods are gone
			s.pass(20)
			s.want("v2", "v2", reasonSetAvailable, 0)
			if s.watches > 0 {
				s.Errorf("%d watches after the rollout", s.watches)
			}

			s.refuses, s.fails = true, false
			s.apply(plantest.WithImage("v1")) // an undo waits for the port, and has no trial
			s.pass(8)
			if unavailable := n / 4; replicas(s.set("v2")) != n-unavailable {
				s.Errorf("the sizes are %v before the earlier revision listens", s.c.ReplicaSetSizes())
			}
			s.refuses = false
			s.pass(15)
			s.want("v1", "v1", reasonSetAvailable, 0)
		})
	}
}

func TestBadReleaseFailsItsTrial(t *testing.T) {
	for _, n := range []int32{1, 3, 8} {
		behindSite(t, n, withRollback, func(s *siteTest) {
			s.fails = true
			for attempt := 1; attempt <= 2; attempt++ { // the second one looks like an undo
				s.apply(plantest.WithImage("v2"))
				s.pass(4)
				s.want("v2", "v1", reasonTimedOut, attempt)
				const proof = " failed 9 of 9 requests for GET /order with status 500, while revision "
				if !strings.Contains(s.stalled(), proof) || !isLastGood(s.set("v1")) {
					s.Errorf("the condition says %q", s.stalled())
				}
				s.c.WantEvents("RolledBack", attempt, proof)
				s.pass(60)
				s.want("v2", "v1", reasonTimedOut, attempt)
				s.apply(plantest.WithImage("v1"))
				s.pass(1)
				s.want("v1", "v1", reasonSetAvailable, attempt)
				if s.stalled() != "" {
					s.Error("the condition outlasts the template")
				}
			}
		})
	}
}

func TestComparisonGoesOnAfterTheTrial(t *testing.T) {
	behindSite(t, 3, func(d *appsv1.Deployment) { withRollback(d); d.Spec.ProgressDeadlineSeconds = new(int32(600)) }, func(s *siteTest) {
		s.apply(plantest.WithImage("v2"))
		s.pass(5)
		s.unscheduled = true
		s.pass(30)
		s.wantSizes(map[string]int32{"v1": 2, "v2": 2})
		s.fails, s.unscheduled = true, false
		s.pass(6)
		s.want("v2", "v1", reasonTimedOut, 1)
	})
}

func TestTrialWaitsForEveryProxy(t *testing.T) {
	behindSite(t, 1, withRollback, func(s *siteTest) {
		s.incomplete = true
		s.apply(plantest.WithImage("v2"))
		s.pass(33)
		s.wantSizes(map[string]int32{"v1": 1, "v2": 1})
		s.incomplete = false
		s.pass(4)
		s.want("v2", "v2", reasonSetAvailable, 0)
	})
}

func TestTrialOutlastsAnUnreadyOldPod(t *testing.T) {
	behindSite(t, 1, withRollback, func(s *siteTest) {
		old := s.c.Pods("default")[0]
		s.unscheduled, s.fails = true, true
		s.apply(plantest.WithImage("v2"))
		s.pass(2)
		s.c.SetReady(old.Name, corev1.ConditionFalse)
		s.pass(2)
		s.unscheduled = false
		s.pass(5)
		s.want("v2", "v1", reasonTimedOut, 1)
	})
}

func TestAddedReplicasGoToTheOldRevision(t *testing.T) {
	behindSite(t, 2, withRollback, func(s *siteTest) {
		s.apply(plantest.WithImage("v2"))
		for _, n := range []int32{2, 9, 1} {
			s.apply(plantest.WithReplicas(n))
			s.pass(4)
			s.wantSizes(map[string]int32{"v1": n, "v2": 1})
		}
		s.apply(plantest.WithImage("v3"))
		s.pass(4)
		s.wantSizes(map[string]int32{"v1": 1, "v3": 1})
		s.apply(plantest.WithReplicas(0))
		s.pass(2)
		s.wantSizes(map[string]int32{})
	})
}

func TestPodThatNeverListensMissesItsDeadline(t *testing.T) {
	behindSite(t, 1, withRollback, func(s *siteTest) {
		s.refuses = true
		s.apply(plantest.WithImage("v2"))
		s.pass(55)
		s.wantSizes(map[string]int32{"v1": 1, "v2": 1})
		s.pass(15)
		s.want("v2", "v1", reasonTimedOut, 1)
	})
}

func TestTrialTakesThePlaceOfAnOldPodIfItMust(t *testing.T) {
	behindSite(t, 4, withRollback, func(s *siteTest) {
		s.unscheduled = true
		s.apply(plantest.WithImage("v2"))
		s.pass(2)
		s.wantSizes(map[string]int32{"v1": 4, "v2": 1})
		pods := s.c.Pods("default")
		plantest.Edit(s.c, pods[slices.IndexFunc(pods, ofImage("v2"))], func(pod *corev1.Pod) {
			podutil.SetCondition(pod, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionFalse}, metav1.Now())
		})
		s.pass(2)
		s.wantSizes(map[string]int32{"v1": 3, "v2": 1})
	})
}

func TestRolloutWaitsUntilNewPodsAccept(t *testing.T) {
	for _, seconds := range []int{5, 70} {
		behindSite(t, 1, unannotated, func(s *siteTest) {
			s.refuses = true
			s.apply(plantest.WithImage("v2"))
			s.pass(20) // beyond the progress deadline
			s.want("v2", "", reasonSetUpdated, 0)
			s.wantSizes(map[string]int32{"v1": 1, "v2": 1})
			s.refuses = seconds > 60
			s.pass(seconds)
			s.want("v2", "v2", reasonSetAvailable, 0)
		})
	}
}

func TestRolloutsWithoutWaitOrTrial(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*appsv1.Deployment)
		before  func(*siteTest)
	}{
		"no site":          {unannotated, func(s *siteTest) { plantest.Remove(s.c, siteIngress()) }},
		"no evidence":      {unannotated, func(s *siteTest) { s.outdated = true }},
		"no surge":         {func(d *appsv1.Deployment) { d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromInt32(0)) }, func(*siteTest) {}},
		"replica has data": {withEmptyDir, func(*siteTest) {}},
	} {
		t.Run(name, func(t *testing.T) {
			behindSite(t, 1, func(d *appsv1.Deployment) { withRollback(d); c.prepare(d) }, func(s *siteTest) {
				s.refuses = true
				c.before(s)
				s.apply(plantest.WithImage("v2"))
				s.pass(3)
				s.want("v2", "v2", reasonSetAvailable, 0)
			})
		})
	}
}

func withEmptyDir(d *appsv1.Deployment) {
	spec := &d.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
}

// A leader of v0.11.0 ignores the record, and leaves it behind.
func TestTrialThatAnEarlierLeaderHasIgnored(t *testing.T) {
	behindSite(t, 3, withRollback, func(s *siteTest) {
		s.apply(plantest.WithImage("v2"))
		s.pass(3)
		plantest.Edit(s.c, s.set("v1"), func(set *appsv1.ReplicaSet) { set.Spec.Replicas = new(int32(2)) })
		plantest.Edit(s.c, s.set("v2"), func(set *appsv1.ReplicaSet) { set.Spec.Replicas = new(int32(2)) })
		s.pass(8)
		s.want("v2", "v2", reasonSetAvailable, 0)
	})
}
