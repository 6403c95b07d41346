package deployment

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

func ofImage(image string) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool { return p.Spec.Containers[0].Image == image }
}

func finish(c *plantest.Cluster) {
	c.T.Helper()
	c.FinishRollout(Plan)
}

func progressReason(d *appsv1.Deployment) string {
	if c := deploymentCondition(&d.Status, appsv1.DeploymentProgressing); c != nil {
		return c.Reason
	}
	return ""
}

func TestDeploymentMakesSetAndPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Create(c, plantest.Deployment("web", 6))
		c.Settle(Plan)
		if n := len(c.ActivePods("default")); n != 6 {
			t.Fatalf("%d pods, want 6", n)
		}
		set := plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default")[0]
		hash := set.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
		if hash == "" || set.Name != "web-"+hash || set.Spec.Selector.MatchLabels[appsv1.DefaultDeploymentUniqueLabelKey] != hash {
			t.Errorf("hash %q is not in name %q, labels and selector", hash, set.Name)
		}
		if ref := plan.ControllerOf(set); ref == nil || ref.UID != d.UID {
			t.Errorf("the set is controlled by %v", ref)
		}
		for _, pod := range c.Pods("default") {
			if pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey] != hash || plan.ControllerOf(pod).UID != set.UID {
				t.Errorf("pod %s has labels %v and controller %v", pod.Name, pod.Labels, plan.ControllerOf(pod))
			}
		}
		if d = plantest.Read(c, d); progressReason(d) != reasonSetUpdated || d.Status.ObservedGeneration != d.Generation {
			t.Errorf("progress %q, observed generation %d of %d", progressReason(d), d.Status.ObservedGeneration, d.Generation)
		}
		finish(c)
		d = plantest.Read(c, d)
		if s := d.Status; s.ReadyReplicas != 6 || s.AvailableReplicas != 6 || s.UpdatedReplicas != 6 || s.UnavailableReplicas != 0 {
			t.Errorf("status %+v", s)
		}
		if progressReason(d) != reasonSetAvailable || d.Annotations[revisionAnnotation] != "1" {
			t.Errorf("progress %q, revision %q", progressReason(d), d.Annotations[revisionAnnotation])
		}
	})
}

func TestRollingUpdateAndRollBackNumberRevisions(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Create(c, plantest.Deployment("web", 4))
		finish(c)
		plantest.Edit(c, d, plantest.WithImage("v2"))
		finish(c)
		if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 0, "v2": 4}) {
			t.Errorf("after the update: %v", got)
		}
		plantest.Edit(c, d, plantest.WithImage("v1")) // rollout undo writes the old template
		finish(c)
		if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 4, "v2": 0}) {
			t.Errorf("after the roll back: %v", got)
		}
		for _, set := range plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default") {
			if set.Spec.Template.Spec.Containers[0].Image == "v1" &&
				(set.Annotations[revisionAnnotation] != "3" || set.Annotations[revisionHistoryAnnotation] != "1") {
				t.Errorf("annotations of the set rolled back to: %v", set.Annotations)
			}
		}
		if r := plantest.Read(c, d).Annotations[revisionAnnotation]; r != "3" {
			t.Errorf("revision %s, want 3", r)
		}
	})
}

func scaleInProportion(t *testing.T, c *plantest.Cluster) {
	d := plantest.Deployment("web", 10)
	surge, unavailable := intstr.FromInt32(3), intstr.FromInt32(2)
	d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: &surge, MaxUnavailable: &unavailable}
	d = plantest.Create(c, d)
	finish(c)
	plantest.Edit(c, d, plantest.WithImage("bad")) // its pods never run
	for range 20 {
		c.Plan(Plan)
		c.StopTerminating()
	}
	if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 8, "bad": 5}) {
		t.Fatalf("stalled at %v", got)
	}
	plantest.Edit(c, d, plantest.WithReplicas(30))
	c.Settle(Plan)
	if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 20, "bad": 13}) {
		t.Errorf("scaled to %v, want 20 old and 13 new", got)
	}
}

func rollOver(t *testing.T, c *plantest.Cluster) {
	d := adopted(c)
	plantest.Edit(c, d, plantest.WithImage("bad"))
	for range 10 {
		c.Plan(Plan)
		c.RunAll(ofImage("v1"))
		c.StopTerminating()
	}
	plantest.Edit(c, d, plantest.WithImage("v3"))
	finish(c)
	if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 0, "bad": 0, "v3": 3}) {
		t.Errorf("after the rollover: %v", got)
	}
}

func recreateNeverMixesTemplates(t *testing.T, c *plantest.Cluster) {
	d := plantest.Deployment("web", 3)
	d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	d = plantest.Create(c, d)
	finish(c)
	for _, pod := range c.Pods("default") {
		bound := pod.DeepCopy()
		bound.Spec.NodeName = "w1" // so that deletions are graceful
		c.MustApply((&plan.Change{}).Update(pod, bound))
	}
	c.Checks = append(c.Checks, func(*fsm.View) error {
		images := map[string]bool{}
		for _, pod := range plantest.All[*corev1.Pod](c, res.Pods, "default") {
			images[pod.Spec.Containers[0].Image] = true
		}
		if len(images) > 1 {
			return fmt.Errorf("old and new pods at once")
		}
		return nil
	})
	plantest.Edit(c, d, plantest.WithImage("v2"))
	c.Settle(Plan)
	if n := len(c.ActivePods("default")); n != 0 {
		t.Errorf("%d pods run while the old ones stop", n)
	}
	c.StopTerminating()
	finish(c)
	if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 0, "v2": 3}) {
		t.Errorf("after the update: %v", got)
	}
}

func TestPausedDeploymentScalesButDoesNotRoll(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Create(c, plantest.Deployment("web", 2))
		finish(c)
		plantest.Edit(c, d, func(d *appsv1.Deployment) {
			d.Spec.Paused = true
			plantest.WithImage("v2")(d)
			plantest.WithReplicas(5)(d)
		})
		finish(c)
		if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 5}) {
			t.Errorf("while paused: %v", got)
		}
		if r := progressReason(plantest.Read(c, d)); r != reasonPaused {
			t.Errorf("progress %q", r)
		}
		plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.Paused = false })
		finish(c)
		if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 0, "v2": 5}) {
			t.Errorf("after resuming: %v", got)
		}
	})
}

func keepNoHistory(t *testing.T, c *plantest.Cluster) {
	d := plantest.Deployment("web", 1)
	none := int32(0)
	d.Spec.RevisionHistoryLimit = &none
	d = plantest.Create(c, d)
	finish(c)
	for _, name := range []string{"v2", "v3"} {
		plantest.Edit(c, d, plantest.WithImage(name))
		finish(c)
	}
	if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v3": 1}) {
		t.Errorf("sets left: %v", got)
	}
}

func TestMinReadySecondsAndProgressDeadline(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 1)
		deadline := int32(30)
		d.Spec.MinReadySeconds, d.Spec.ProgressDeadlineSeconds = 10, &deadline
		d = plantest.Create(c, d)
		c.Settle(Plan)
		time.Sleep(31 * time.Second)
		c.Settle(Plan)
		if r := progressReason(plantest.Read(c, d)); r != reasonTimedOut {
			t.Errorf("progress after the deadline: %q", r)
		}
		c.RunAll(plantest.AnyPod)
		c.Settle(Plan)
		if s := plantest.Read(c, d).Status; s.ReadyReplicas != 1 || s.AvailableReplicas != 0 {
			t.Errorf("just ready: %+v", s)
		}
		time.Sleep(10 * time.Second)
		c.Settle(Plan)
		if d := plantest.Read(c, d); d.Status.AvailableReplicas != 1 || progressReason(d) != reasonSetAvailable {
			t.Errorf("ready for 10 s: %+v", d.Status)
		}
	})
}

// TestRolloutKeepsWhatServes gives a Deployment a ReplicaSet whose pod has just become
// ready, which is enough for that set, but not for new pods.
func TestRolloutKeepsWhatServes(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.ReplicaSet("web", 1))
		finish(c)
		d := plantest.Deployment("web", 1)
		none, one := intstr.FromInt32(0), intstr.FromInt32(1)
		d.Spec.MinReadySeconds = 10
		d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: &one, MaxUnavailable: &none}
		plantest.WithImage("bad")(d) // its pod never runs
		d = plantest.Create(c, d)
		c.Settle(Plan)
		plantest.Edit(c, d, plantest.WithImage("v3"))
		for range 10 {
			c.Plan(Plan)
			c.RunAll(ofImage("v3"))
			c.StopTerminating()
		}
		if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 1, "bad": 0, "v3": 1}) {
			t.Errorf("before the new pod is available: %v", got)
		}
		if s := plantest.Read(c, d).Status; s.AvailableReplicas != 1 {
			t.Errorf("status %+v, want one available pod", s)
		}
		time.Sleep(10 * time.Second)
		finish(c)
		if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 0, "bad": 0, "v3": 1}) {
			t.Errorf("at the end: %v", got)
		}
	})
}

func TestReplicaSetAdoptsAndReleases(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		mine := plantest.Create(c, plantest.Pod("mine", map[string]string{"app": "web"}))
		set := plantest.Create(c, plantest.ReplicaSet("web", 2))
		c.Settle(Plan)
		if ref := plan.ControllerOf(plantest.Read(c, mine)); ref == nil || ref.UID != set.UID || len(c.Pods("default")) != 2 {
			t.Fatalf("not adopted: %v, %d pods", ref, len(c.Pods("default")))
		}
		plantest.Edit(c, mine, func(p *corev1.Pod) { p.Labels["app"] = "other" })
		c.Settle(Plan)
		if ref := plan.ControllerOf(plantest.Read(c, mine)); ref != nil || len(c.Pods("default")) != 3 {
			t.Errorf("not released: %v, %d pods", ref, len(c.Pods("default")))
		}
	})
}

// TestPodsThatKeepFailingAreReplacedSlowly has a machine fail every pod that comes.
func TestPodsThatKeepFailingAreReplacedSlowly(t *testing.T) {
	testSlowReplacement(t, corev1.PodFailed)
}

func TestPodsThatKeepSucceedingAreReplacedSlowly(t *testing.T) {
	testSlowReplacement(t, corev1.PodSucceeded)
}

func testSlowReplacement(t *testing.T, phase corev1.PodPhase) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Deployment("web", 3))
		fail := func() (failed int) {
			c.Settle(Plan)
			for _, pod := range c.ActivePods("default") {
				plantest.Edit(c, pod, func(p *corev1.Pod) { p.Status.Phase = phase })
				failed++
			}
			return failed
		}
		if first, second := fail(), fail(); first != 3 || second != 3 {
			t.Errorf("%d pods, then %d at once for those that failed", first, second)
		}
		begin, made := time.Now(), 0
		for time.Since(begin) < 10*time.Minute {
			made += fail()
			time.Sleep(100 * time.Millisecond)
		}
		if made < 3*10 || made > 3*20 {
			t.Errorf("%d pods were made in ten minutes", made)
		}
		time.Sleep(failureWindow)
		if n := fail(); n != 3 {
			t.Errorf("%d pods later", n)
		}
	})
}

func TestPodsOfASetInheritPullSecrets(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default", Namespace: "default"},
			ImagePullSecrets: []corev1.LocalObjectReference{{Name: "registry"}}})
		plantest.Create(c, plantest.ReplicaSet("web", 1))
		c.Settle(Plan)
		if got := c.Pods("default")[0].Spec.ImagePullSecrets; len(got) != 1 || got[0].Name != "registry" {
			t.Errorf("pull secrets %v", got)
		}
	})
}

func TestTheSameCreationTwiceCollides(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.ReplicaSet("web", 5))
		first, err := plantest.Admitted(Plan, c.World())
		if err != nil {
			t.Fatal(err)
		}
		second, err := plantest.Admitted(Plan, c.World())
		if err != nil {
			t.Fatal(err)
		}
		for i, cmd := range slices.Concat(plantest.Commands(first), plantest.Commands(second)) {
			if ok := c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}); ok != (i < len(plantest.Commands(first))) {
				t.Errorf("command %d applied: %v", i, ok)
			}
		}
		if n := len(c.Pods("default")); n != 5 {
			t.Errorf("%d pods, want 5", n)
		}
	})
}

func TestCreationDependsOnOwnerAndNamespace(t *testing.T) {
	for name, interfere := range map[string]func(*plantest.Cluster, *appsv1.ReplicaSet){
		"owner scaled": func(c *plantest.Cluster, s *appsv1.ReplicaSet) {
			plantest.Edit(c, s, func(s *appsv1.ReplicaSet) { *s.Spec.Replicas = 1 })
		},
		"owner deleted": func(c *plantest.Cluster, s *appsv1.ReplicaSet) { plantest.Remove(c, s) },
		"namespace terminates": func(c *plantest.Cluster, _ *appsv1.ReplicaSet) {
			plantest.Edit(c, plantest.Namespace("default"), func(n *corev1.Namespace) { n.Status.Phase = corev1.NamespaceTerminating })
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				set := plantest.Create(c, plantest.ReplicaSet("web", 2))
				p, err := plantest.Admitted(Plan, c.World())
				if err != nil {
					t.Fatal(err)
				}
				interfere(c, set)
				for _, cmd := range plantest.Commands(p) {
					if c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}) {
						t.Error("a creation was applied that no longer fitted")
					}
				}
			})
		})
	}
}

func TestRankForDeletion(t *testing.T) {
	at := func(s int64) metav1.Time { return metav1.Unix(s, 0) }
	pod := func(name, node string, phase corev1.PodPhase, readyAt int64, created int64) *corev1.Pod {
		p := plantest.Pod(name, nil)
		p.Spec.NodeName, p.Status.Phase, p.CreationTimestamp = node, phase, at(created)
		if readyAt > 0 {
			podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue}, at(readyAt))
		}
		return p
	}
	cheap := pod("cheap", "a", corev1.PodRunning, 10, 1)
	cheap.Annotations = map[string]string{corev1.PodDeletionCost: "-5"}
	restarted := pod("restarted", "b", corev1.PodRunning, 10, 1)
	restarted.Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: 3}}
	want := []*corev1.Pod{
		pod("unassigned", "", corev1.PodPending, 0, 1),
		pod("pending", "c", corev1.PodPending, 0, 1),
		pod("unready", "a", corev1.PodRunning, 0, 1),
		cheap,
		pod("together-young", "a", corev1.PodRunning, 20, 1),
		pod("together-old", "a", corev1.PodRunning, 10, 1),
		restarted,
		pod("newer", "b", corev1.PodRunning, 10, 5),
		pod("older", "b", corev1.PodRunning, 10, 1),
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		shuffled := slices.Clone(want)
		random.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		for i, p := range podcontrol.RankForDeletion(shuffled) {
			if p != want[i] {
				t.Fatalf("at %d is %s, want %s", i, p.Name, want[i].Name)
			}
		}
	}
}

func TestBounds(t *testing.T) {
	for _, test := range []struct {
		surge, unavailable         string
		replicas                   int32
		wantSurge, wantUnavailable int32
	}{
		{"25%", "25%", 6, 2, 1},
		{"25%", "25%", 10, 3, 2},
		{"0", "0", 4, 0, 1},
		{"0%", "10%", 4, 0, 1},
		{"3", "2", 10, 3, 2},
		{"1", "5", 2, 1, 2},
		{"100%", "0", 3, 3, 0},
	} {
		d := plantest.Deployment("web", test.replicas)
		surge, unavailable := intstr.Parse(test.surge), intstr.Parse(test.unavailable)
		d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: &surge, MaxUnavailable: &unavailable}
		if s, u := rolloutLimits(d); s != test.wantSurge || u != test.wantUnavailable {
			t.Errorf("%+v: %d and %d", test, s, u)
		}
	}
}

// A namespace rejects the pods of a ReplicaSet as it would a client's.
func TestPodSecurityHoldsForReplicas(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		const label = "pod-security.kubernetes.io/enforce"
		plantest.Edit(c, plantest.Namespace("default"), func(ns *corev1.Namespace) { ns.Labels[label] = "baseline" })
		set := plantest.ReplicaSet("web", 2)
		set.Spec.Template.Spec.HostNetwork = true
		plantest.Create(c, set)
		c.Settle(Plan)
		if n := len(c.Pods("default")); n > 0 {
			t.Errorf("%d pods that the namespace forbids", n)
		}
		warned := slices.ContainsFunc(plantest.All[*corev1.Event](c, res.Events, "default"), func(e *corev1.Event) bool {
			return e.Reason == "FailedCreate" && strings.Contains(e.Message, `violates PodSecurity "baseline:latest": host namespaces`)
		})
		if !warned || plantest.Read(c, set).Status.ObservedGeneration == 0 {
			t.Error("the ReplicaSet does not say why it has no pods")
		}
		plantest.Edit(c, plantest.Namespace("default"), func(ns *corev1.Namespace) { delete(ns.Labels, label) })
		c.Settle(Plan)
		if n := len(c.Pods("default")); n != 2 {
			t.Errorf("%d pods once they are allowed", n)
		}
	})
}

func TestSuccessorOfADeletedSetAdoptsItsOrphans(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Deployment("web", 2))
		finish(c)
		set := plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default")[0]
		plantest.Remove(c, set, metav1.FinalizerOrphanDependents)
		c.Settle(Plan)
		c.Settle(garbage.Plan)
		finish(c)
		if pods := c.Pods("default"); len(pods) != 2 || plan.ControllerOf(pods[0]) == nil {
			t.Errorf("%d pods, of which the first has the owners %v; want the 2 adopted ones", len(pods), pods[0].OwnerReferences)
		}
	})
}

func TestFinishedPodKeepsNoSetBeyondTheHistoryLimit(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 1)
		d.Spec.RevisionHistoryLimit = new(int32(0))
		d = plantest.Create(c, d)
		finish(c)
		c.EndPod(c.Pods("default")[0], 1)
		plantest.Edit(c, d, plantest.WithImage("v2"))
		finish(c)
		if sizes := c.ReplicaSetSizes(); len(sizes) != 1 {
			t.Errorf("the ReplicaSets are %v, want only the new one", sizes)
		}
	})
}
