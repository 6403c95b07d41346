package controllers

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/fsm"
)

func testDaemonSet(name string) *appsv1.DaemonSet {
	return &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: appsv1.DaemonSetSpec{
		Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Template: testTemplate(name, "v1")}}
}

// work runs a planner and the scheduler until both come to rest, with nodes that start and
// stop pods at once.
func (c *testCluster) work(planner plannerFunc, newScheduler func() plannerFunc) {
	c.t.Helper()
	for range 200 {
		n := c.plan(planner) + c.plan(newScheduler())
		for _, pod := range c.pods("default") {
			switch {
			case pod.DeletionTimestamp != nil:
				c.must((&change{}).remove(pod))
				n++
			case active(pod) && pod.Spec.NodeName != "" && !ready(pod) && pod.Spec.Containers[0].Image != "bad":
				c.run(pod)
				n++
			}
		}
		if n == 0 {
			return
		}
	}
	c.t.Fatal("the planner does not come to rest")
}

// where is what runs on each node: "w1:v1 w2:v1".
func (c *testCluster) where() string {
	var at []string
	for _, pod := range c.activePods("default") {
		at = append(at, pod.Spec.NodeName+":"+pod.Spec.Containers[0].Image)
	}
	slices.Sort(at)
	return strings.Join(at, " ")
}

func (c *testCluster) wantWhere(when, want string) {
	c.t.Helper()
	if got := c.where(); got != want {
		c.t.Fatalf("%s: %q, want %q", when, got, want)
	}
}

func TestDaemonSets(t *testing.T) {
	rename := func(image string) func(*appsv1.DaemonSet) {
		return func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].Image = image }
	}
	for name, test := range map[string]func(*testing.T, *testCluster, *appsv1.DaemonSet){
		"daemonset-simple": func(t *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			remove(c, c.activePods("default")[0])
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("a pod was deleted", "w1:v1 w2:v1 w3:v1")
			s := read(c, set).Status
			if s.DesiredNumberScheduled != 3 || s.CurrentNumberScheduled != 3 || s.NumberAvailable != 3 || s.UpdatedNumberScheduled != 3 || s.NumberUnavailable != 0 {
				t.Errorf("status %+v", s)
			}
		},
		"nodes come and go": func(_ *testing.T, c *testCluster, _ *appsv1.DaemonSet) {
			c.healthy("w4")
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("a node has come", "w1:v1 w2:v1 w3:v1 w4:v1")
			remove(c, testNode("w1"))
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("a node has gone", "w2:v1 w3:v1 w4:v1")
		},
		"daemonset-node-selector": func(_ *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "ssd"} })
			edit(c, testNode("w2"), func(n *corev1.Node) { n.Labels["disk"] = "ssd" })
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("one node has the label", "w2:v1")
			edit(c, testNode("w2"), func(n *corev1.Node) { n.Labels["disk"] = "hdd" })
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("no node has it", "")
			edit(c, set, func(d *appsv1.DaemonSet) {
				d.Spec.Template.Spec.NodeSelector["disk"] = "hdd"
				d.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType
			})
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("another selector and strategy", "w2:v1")
		},
		"taints": func(_ *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			taint := func(node string, effect corev1.TaintEffect) {
				edit(c, testNode(node), func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "mine", Effect: effect}} })
			}
			taint("w1", corev1.TaintEffectNoSchedule)
			taint("w2", corev1.TaintEffectNoExecute)
			edit(c, testNode("w3"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("only NoExecute drives pods out", "w1:v1 w3:v1")
			for _, pod := range c.activePods("default") {
				remove(c, pod)
			}
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("a closed node takes daemons, a tainted one does not", "w3:v1")
			if s := read(c, set).Status; s.DesiredNumberScheduled != 1 {
				t.Errorf("status %+v", s)
			}
		},
		"daemonset-replaces-failed-pod": func(t *testing.T, c *testCluster, _ *appsv1.DaemonSet) {
			fail := func() (failed int) {
				for _, pod := range c.activePods("default") {
					if pod.Spec.NodeName == "w1" {
						edit(c, pod, func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed })
						failed++
					}
				}
				return failed
			}
			begin, failures := time.Now(), 0
			for time.Since(begin) < 10*time.Minute {
				failures += fail()
				time.Sleep(time.Second)
				c.work(planDaemonSets, newSchedulingPlanner)
			}
			if failures < 10 || failures > 20 {
				t.Errorf("a pod that always fails was replaced %d times in ten minutes", failures)
			}
			time.Sleep(time.Minute)
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("it does not fail any more", "w1:v1 w2:v1 w3:v1")
			if n := len(c.pods("default")); n != 3 {
				t.Errorf("%d pods, the failed ones included", n)
			}
		},
		"daemonset-rolling-update": func(t *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			c.bound(t, 2, 3)
			edit(c, set, rename("v2"))
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("rolled", "w1:v2 w2:v2 w3:v2")
			for _, pod := range c.pods("default") {
				if revision := c.revision(2); pod.Labels[revisionLabel] != revision.Labels[revisionLabel] {
					t.Errorf("pod %s has labels %v", pod.Name, pod.Labels)
				}
			}
		},
		"minReadySeconds": func(t *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			c.bound(t, 2, 3)
			edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 10; rename("v2")(d) })
			for range 4 {
				c.work(planDaemonSets, newSchedulingPlanner)
				time.Sleep(10 * time.Second)
			}
			c.wantWhere("rolled", "w1:v2 w2:v2 w3:v2")
		},
		"a surge leaves no node without a pod": func(t *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			edit(c, set, func(d *appsv1.DaemonSet) {
				d.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{
					MaxSurge: ptr.To(intstr.FromString("50%")), MaxUnavailable: ptr.To(intstr.FromInt32(0))}
			})
			c.bound(t, 3, 5)
			time.Sleep(time.Second) // so that it is known which pods are older
			edit(c, set, rename("bad"))
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("the new template does not work", "w1:bad w1:v1 w2:bad w2:v1 w3:v1")
			if s := read(c, set).Status; s.UpdatedNumberScheduled != 0 || s.NumberAvailable != 3 {
				t.Errorf("kubectl rollout status would not wait: %+v", s)
			}
			edit(c, set, rename("v2"))
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("rolled", "w1:v2 w2:v2 w3:v2")
			if s := read(c, set).Status; s.UpdatedNumberScheduled != 3 || s.NumberAvailable != 3 {
				t.Errorf("status after the rollout %+v", s)
			}
		},
		"OnDelete": func(_ *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			edit(c, set, func(d *appsv1.DaemonSet) {
				d.Spec.UpdateStrategy = appsv1.DaemonSetUpdateStrategy{Type: appsv1.OnDeleteDaemonSetStrategyType}
				rename("v2")(d)
			})
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("nobody deletes", "w1:v1 w2:v1 w3:v1")
			for _, pod := range c.activePods("default") {
				if pod.Spec.NodeName == "w2" {
					remove(c, pod)
				}
			}
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("one was deleted", "w1:v1 w2:v2 w3:v1")
		},
		"daemonset-rollback-keeps-good-pods": func(t *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			before := map[string]string{}
			for _, pod := range c.activePods("default") {
				before[pod.Spec.NodeName] = pod.Name
			}
			edit(c, set, rename("bad"))
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("the new template does not work", "w1:bad w2:v1 w3:v1")
			edit(c, set, rename("v1"))
			c.work(planDaemonSets, newSchedulingPlanner)
			c.wantWhere("rolled back", "w1:v1 w2:v1 w3:v1")
			for _, pod := range c.activePods("default") {
				if node := pod.Spec.NodeName; node != "w1" && pod.Name != before[node] {
					t.Errorf("the good pod on %s was replaced", node)
				}
			}
			if first := c.revision(3); first.Annotations["kubernetes.io/change-cause"] != "first" {
				t.Errorf("the old revision did not come back: %+v", first.ObjectMeta)
			}
		},
		"controllerrevision-lifecycle": func(t *testing.T, c *testCluster, set *appsv1.DaemonSet) {
			want := func(when string, numbers ...int64) {
				t.Helper()
				c.work(planDaemonSets, newSchedulingPlanner)
				var got []int64
				for _, r := range all[*appsv1.ControllerRevision](c, resControllerRevisions, "default") {
					got = append(got, r.Revision)
				}
				if slices.Sort(got); !slices.Equal(got, numbers) {
					t.Errorf("%s: revisions %v, want %v", when, got, numbers)
				}
			}
			first := edit(c, c.revision(1), func(r *appsv1.ControllerRevision) { r.Labels["mine"] = "yes" })
			second := first.DeepCopy()
			second.Name, second.Revision = "by-hand", 2
			second = create(c, second)
			want("a second one by hand", 1, 2)
			remove(c, first)
			want("without the first one", 2)
			edit(c, set, rename("v2"))
			want("another template", 2, 3)
			remove(c, second)
			want("only the last one", 3)
			edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.RevisionHistoryLimit = ptr.To[int32](1) })
			for _, image := range []string{"v3", "v4"} {
				edit(c, set, rename(image))
				c.work(planDaemonSets, newSchedulingPlanner)
			}
			want("the present one and one more", 4, 5)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				c.healthy("w1", "w2", "w3")
				set := testDaemonSet("agent")
				set.Annotations = map[string]string{"kubernetes.io/change-cause": "first"}
				set = create(c, set)
				c.work(planDaemonSets, newSchedulingPlanner)
				c.wantWhere("at first", "w1:v1 w2:v1 w3:v1")
				test(t, c, set)
			})
		})
	}
}

// bound checks after each command that the number of pods stays between these.
func (c *testCluster) bound(t *testing.T, fewestReady, most int) {
	c.checks = append(c.checks, func(v *fsm.View) error {
		serving, present := 0, 0
		for stored := range v.List(resPods, "default") {
			decoded, err := c.decoder.Decode(stored)
			if err != nil {
				return err
			}
			if pod := decoded.(*corev1.Pod); active(pod) {
				present++
				if ready(pod) {
					serving++
				}
			}
		}
		if serving < fewestReady || present > most {
			return fmt.Errorf("%d pods serve, %d are there; want %d at least and %d at most", serving, present, fewestReady, most)
		}
		return nil
	})
}

// revision returns the ControllerRevision of that number.
func (c *testCluster) revision(number int64) *appsv1.ControllerRevision {
	c.t.Helper()
	for _, r := range all[*appsv1.ControllerRevision](c, resControllerRevisions, "default") {
		if r.Revision == number {
			return r
		}
	}
	c.t.Fatalf("there is no revision %d", number)
	return nil
}

// planWithProblems is plan for a state that the planner has to complain about.
func (c *testCluster) planWithProblems(planner plannerFunc) {
	c.t.Helper()
	p, err := admitted(planner, c.world())
	if err != nil {
		c.t.Fatal(err)
	}
	for _, cmd := range p.commands() {
		c.apply(&change{pre: cmd.Pre, ops: cmd.Ops})
	}
}

// TestSelectorThatExcludesItsPods: a user's mistake must not make pods without end.
func TestSelectorThatExcludesItsPods(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.healthy("w1")
		set := testDaemonSet("agent")
		set.Spec.Template.Labels = nil
		set.Spec.Selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: revisionLabel, Operator: metav1.LabelSelectorOpDoesNotExist}}}
		create(c, set)
		for range 3 {
			c.planWithProblems(planDaemonSets)
		}
		if n := len(c.pods("default")); n != 0 {
			t.Errorf("%d pods that do not count", n)
		}
		c.tells("FailedCreate", 1, "the selector does not match the labels that the pods get")
	})
}

func TestTheSameDaemonTwiceCollides(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.healthy("w1", "w2")
		create(c, testDaemonSet("agent"))
		c.plan(planDaemonSets) // makes the revision
		first, err := admitted(planDaemonSets, c.world())
		if err != nil {
			t.Fatal(err)
		}
		second, err := admitted(planDaemonSets, c.world())
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range []*plan{first, second} {
			for _, cmd := range p.commands() {
				c.apply(&change{pre: cmd.Pre, ops: cmd.Ops})
			}
		}
		if n := len(c.pods("default")); n != 2 {
			t.Errorf("%d pods on two nodes", n)
		}
	})
}
