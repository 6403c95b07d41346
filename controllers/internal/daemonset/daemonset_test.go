package daemonset

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// where is what runs on each node: "w1:v1 w2:v1".
func where(c *plantest.Cluster) string {
	var at []string
	for _, pod := range c.ActivePods("default") {
		at = append(at, pod.Spec.NodeName+":"+pod.Spec.Containers[0].Image)
	}
	slices.Sort(at)
	return strings.Join(at, " ")
}

func wantWhere(c *plantest.Cluster, when, want string) {
	c.T.Helper()
	if got := where(c); got != want {
		c.T.Fatalf("%s: %q, want %q", when, got, want)
	}
}

func TestDaemonSets(t *testing.T) {
	rename := func(image string) func(*appsv1.DaemonSet) {
		return func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].Image = image }
	}
	for name, test := range map[string]func(*testing.T, *plantest.Cluster, *appsv1.DaemonSet){
		"daemonset-simple": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			plantest.Remove(c, c.ActivePods("default")[0])
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "a pod was deleted", "w1:v1 w2:v1 w3:v1")
			s := plantest.Read(c, set).Status
			if s.DesiredNumberScheduled != 3 || s.CurrentNumberScheduled != 3 || s.NumberAvailable != 3 || s.UpdatedNumberScheduled != 3 || s.NumberUnavailable != 0 {
				t.Errorf("status %+v", s)
			}
		},
		"nodes come and go": func(_ *testing.T, c *plantest.Cluster, _ *appsv1.DaemonSet) {
			c.ReadyNodes("w4")
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "a node has come", "w1:v1 w2:v1 w3:v1 w4:v1")
			plantest.Remove(c, plantest.Node("w1"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "a node has gone", "w2:v1 w3:v1 w4:v1")
		},
		"daemonset-node-selector": func(_ *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "ssd"} })
			plantest.Edit(c, plantest.Node("w2"), func(n *corev1.Node) { n.Labels["disk"] = "ssd" })
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "one node has the label", "w2:v1")
			plantest.Edit(c, plantest.Node("w2"), func(n *corev1.Node) { n.Labels["disk"] = "hdd" })
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "no node has it", "")
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) {
				d.Spec.Template.Spec.NodeSelector["disk"] = "hdd"
				d.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType
			})
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "another selector and strategy", "w2:v1")
		},
		"an outdated agent": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			outdated := []*corev1.Node{plantest.Node("w1"), c.ReadyNodes("w4")[0]}
			for _, node := range outdated {
				plantest.Edit(c, node, plantest.WithOutdatedAgent)
			}
			plantest.Edit(c, set, rename("v2"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "w1 keeps its pod, and that of w4 waits", ":v2 w1:v1 w2:v2 w3:v2")
			for _, pod := range c.ActivePods("default") {
				why := podutil.Condition(pod, corev1.PodScheduled).Message
				if pod.Spec.NodeName == "" && !strings.Contains(why, "1 node(s) had an agent older than v0.11.0: run `sheepctl cluster upgrade`") {
					t.Errorf("the pod of w4 says %q", why)
				}
			}
			for _, node := range outdated {
				plantest.Edit(c, node, plantest.WithAgent)
			}
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "after the upgrade", "w1:v2 w2:v2 w3:v2 w4:v2")
		},
		"taints": func(_ *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			taint := func(node string, effect corev1.TaintEffect) {
				plantest.Edit(c, plantest.Node(node), func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "mine", Effect: effect}} })
			}
			taint("w1", corev1.TaintEffectNoSchedule)
			taint("w2", corev1.TaintEffectNoExecute)
			plantest.Edit(c, plantest.Node("w3"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "only NoExecute drives pods out", "w1:v1 w3:v1")
			for _, pod := range c.ActivePods("default") {
				plantest.Remove(c, pod)
			}
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "a closed node takes daemons, a tainted one does not", "w3:v1")
			if s := plantest.Read(c, set).Status; s.DesiredNumberScheduled != 1 {
				t.Errorf("status %+v", s)
			}
		},
		"daemonset-replaces-failed-pod": func(t *testing.T, c *plantest.Cluster, _ *appsv1.DaemonSet) {
			fail := func() (failed int) {
				for _, pod := range c.ActivePods("default") {
					if pod.Spec.NodeName == "w1" {
						plantest.Edit(c, pod, func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed })
						failed++
					}
				}
				return failed
			}
			begin, failures := time.Now(), 0
			for time.Since(begin) < 10*time.Minute {
				failures += fail()
				time.Sleep(time.Second)
				c.Work(Plan, scheduling.NewPlanner)
			}
			if failures < 10 || failures > 20 {
				t.Errorf("a pod that always fails was replaced %d times in ten minutes", failures)
			}
			time.Sleep(time.Minute)
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "it does not fail any more", "w1:v1 w2:v1 w3:v1")
			if n := len(c.Pods("default")); n != 3 {
				t.Errorf("%d pods, the failed ones included", n)
			}
		},
		"daemonset-rolling-update": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			c.CheckPodBounds(t, 2, 3)
			plantest.Edit(c, set, rename("v2"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "rolled", "w1:v2 w2:v2 w3:v2")
			for _, pod := range c.Pods("default") {
				if revision := c.Revision(2); pod.Labels[podcontrol.RevisionLabel] != revision.Labels[podcontrol.RevisionLabel] {
					t.Errorf("pod %s has labels %v", pod.Name, pod.Labels)
				}
			}
		},
		"minReadySeconds": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			c.CheckPodBounds(t, 2, 3)
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 10; rename("v2")(d) })
			for range 4 {
				c.Work(Plan, scheduling.NewPlanner)
				time.Sleep(10 * time.Second)
			}
			wantWhere(c, "rolled", "w1:v2 w2:v2 w3:v2")
		},
		"a surge leaves no node without a pod": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) {
				d.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{
					MaxSurge: ptr.To(intstr.FromString("50%")), MaxUnavailable: ptr.To(intstr.FromInt32(0))}
			})
			c.CheckPodBounds(t, 3, 5)
			time.Sleep(time.Second) // so that it is known which pods are older
			plantest.Edit(c, set, rename("bad"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "the new template does not work", "w1:bad w1:v1 w2:bad w2:v1 w3:v1")
			if s := plantest.Read(c, set).Status; s.UpdatedNumberScheduled != 0 || s.NumberAvailable != 3 {
				t.Errorf("kubectl rollout status would not wait: %+v", s)
			}
			plantest.Edit(c, set, rename("v2"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "rolled", "w1:v2 w2:v2 w3:v2")
			if s := plantest.Read(c, set).Status; s.UpdatedNumberScheduled != 3 || s.NumberAvailable != 3 {
				t.Errorf("status after the rollout %+v", s)
			}
		},
		"a surge that is stuck on a host port is turned off": func(_ *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			roll := func(image string, surge int32) {
				plantest.Edit(c, set, func(d *appsv1.DaemonSet) {
					rename(image)(d)
					d.Spec.Template.Spec.Containers[0].Ports[0].HostPort = 8080
					d.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{
						MaxSurge: ptr.To(intstr.FromInt32(surge)), MaxUnavailable: ptr.To(intstr.FromInt32(1 - surge))}
				})
				c.Work(Plan, scheduling.NewPlanner)
			}
			roll("v2", 0)
			roll("v3", 1)
			wantWhere(c, "the port is taken", ":v3 w1:v2 w2:v2 w3:v2")
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 60 })
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "the old pods are ready, but no longer available", ":v3 w1:v2 w2:v2 w3:v2")
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 0 })
			roll("v3", 0)
			wantWhere(c, "without a surge", "w1:v3 w2:v3 w3:v3")
		},
		"a pod that stops still counts": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			plantest.Remove(c, c.ActivePods("default")[0])
			c.Settle(Plan)
			if s := plantest.Read(c, set).Status; s.CurrentNumberScheduled != 3 {
				t.Errorf("status %+v", s)
			}
		},
		"OnDelete": func(_ *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) {
				d.Spec.UpdateStrategy = appsv1.DaemonSetUpdateStrategy{Type: appsv1.OnDeleteDaemonSetStrategyType}
				rename("v2")(d)
			})
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "nobody deletes", "w1:v1 w2:v1 w3:v1")
			for _, pod := range c.ActivePods("default") {
				if pod.Spec.NodeName == "w2" {
					plantest.Remove(c, pod)
				}
			}
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "one was deleted", "w1:v1 w2:v2 w3:v1")
		},
		"daemonset-rollback-keeps-good-pods": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			before := map[string]string{}
			for _, pod := range c.ActivePods("default") {
				before[pod.Spec.NodeName] = pod.Name
			}
			plantest.Edit(c, set, rename("bad"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "the new template does not work", "w1:bad w2:v1 w3:v1")
			plantest.Edit(c, set, rename("v1"))
			c.Work(Plan, scheduling.NewPlanner)
			wantWhere(c, "rolled back", "w1:v1 w2:v1 w3:v1")
			for _, pod := range c.ActivePods("default") {
				if node := pod.Spec.NodeName; node != "w1" && pod.Name != before[node] {
					t.Errorf("the good pod on %s was replaced", node)
				}
			}
			if first := c.Revision(3); first.Annotations["kubernetes.io/change-cause"] != "first" {
				t.Errorf("the old revision did not come back: %+v", first.ObjectMeta)
			}
		},
		"controllerrevision-lifecycle": func(t *testing.T, c *plantest.Cluster, set *appsv1.DaemonSet) {
			want := func(when string, numbers ...int64) {
				t.Helper()
				c.Work(Plan, scheduling.NewPlanner)
				var got []int64
				for _, r := range plantest.All[*appsv1.ControllerRevision](c, res.ControllerRevisions, "default") {
					got = append(got, r.Revision)
				}
				slices.Sort(got)
				if !slices.Equal(got, numbers) {
					t.Errorf("%s: revisions %v, want %v", when, got, numbers)
				}
			}
			first := plantest.Edit(c, c.Revision(1), func(r *appsv1.ControllerRevision) { r.Labels["mine"] = "yes" })
			second := first.DeepCopy()
			second.Name, second.Revision = "by-hand", 2
			second = plantest.Create(c, second)
			want("a second one by hand", 1, 2)
			plantest.Remove(c, first)
			want("without the first one", 2)
			plantest.Edit(c, set, rename("v2"))
			want("another template", 2, 3)
			plantest.Remove(c, second)
			want("only the last one", 3)
			plantest.Edit(c, set, func(d *appsv1.DaemonSet) { d.Spec.RevisionHistoryLimit = ptr.To[int32](1) })
			for _, image := range []string{"v3", "v4"} {
				plantest.Edit(c, set, rename(image))
				c.Work(Plan, scheduling.NewPlanner)
			}
			want("the present one and one more", 4, 5)
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1", "w2", "w3")
				set := plantest.DaemonSet("agent")
				set.Annotations = map[string]string{"kubernetes.io/change-cause": "first"}
				set = plantest.Create(c, set)
				c.Work(Plan, scheduling.NewPlanner)
				wantWhere(c, "at first", "w1:v1 w2:v1 w3:v1")
				test(t, c, set)
			})
		})
	}
}

// TestSelectorThatExcludesItsPods: a user's mistake must not make pods without end.
func TestSelectorThatExcludesItsPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1")
		set := plantest.DaemonSet("agent")
		set.Spec.Template.Labels = nil
		set.Spec.Selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: podcontrol.RevisionLabel, Operator: metav1.LabelSelectorOpDoesNotExist}}}
		plantest.Create(c, set)
		for range 3 {
			c.PlanWithProblems(Plan)
		}
		if n := len(c.Pods("default")); n != 0 {
			t.Errorf("%d pods that do not count", n)
		}
		c.WantEvents("FailedCreate", 1, "the selector does not match the labels that the pods get")
	})
}

func TestTheSameDaemonTwiceCollides(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1", "w2")
		plantest.Create(c, plantest.DaemonSet("agent"))
		c.Plan(Plan) // makes the revision
		first, err := plantest.Admitted(Plan, c.World())
		if err != nil {
			t.Fatal(err)
		}
		second, err := plantest.Admitted(Plan, c.World())
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range []*plan.Plan{first, second} {
			for _, cmd := range plantest.Commands(p) {
				c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops})
			}
		}
		if n := len(c.Pods("default")); n != 2 {
			t.Errorf("%d pods on two nodes", n)
		}
	})
}
