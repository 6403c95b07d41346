package rebalance

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

var seeds = flag.Uint64("seeds", 12, "number of seeds for TestRebalancingEnds")

// fixture is a cluster with the rebalancer of one term.
type fixture struct {
	*plantest.Cluster
	planner plan.Func
}

// crowded runs the Deployments on node a alone.
func crowded(c *plantest.Cluster, all ...*appsv1.Deployment) *fixture {
	plantest.Edit(c, c.ReadyNodes("a")[0], plantest.WithAgent)
	for _, d := range all {
		plantest.Create(c, d)
	}
	f := &fixture{c, NewPlanner()}
	f.work()
	return f
}

func (f *fixture) work() { f.Work(deployment.Plan, scheduling.NewPlanner) }

// run lets n times the period pass, and lets each move that begins finish.
func (f *fixture) run(n int, period time.Duration) {
	f.T.Helper()
	for range n {
		for rounds := 0; f.Plan(f.planner) > 0; rounds++ {
			f.work()
			if rounds == 100 {
				f.T.Fatalf("the moves do not end: %v", f.Placement())
			}
		}
		time.Sleep(period)
	}
}

func (f *fixture) moves() int { return len(f.Events("Rebalancing")) }

func TestNewNodesGetTheirPodsOneAtATime(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		f := crowded(c, plantest.Deployment("web", 6))
		c.CheckPodBounds(t, 6, 7)
		c.ReadyNodes("b", "c")
		f.run(6, 10*time.Second)
		c.WantPlacement("a:6")
		f.run(1, time.Second)
		c.WantPlacement("a:2 b:2 c:2")
		c.WantEvents("Rebalancing", 4, "off a")
		c.WantEvents("Moved", 4, "is available on b")
	})
}

func TestSpreadPodsAreNotDecoded(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("a", "b", "c")
		plantest.Create(c, plantest.Deployment("web", 3))
		f := &fixture{c, NewPlanner()}
		f.work()
		c.WantPlacement("a:1 b:1 c:1")
		c.Decoder = resource.NewDecoder(1 << 20)
		f.run(1, time.Minute)
		for kind, want := range map[string]bool{"replicasets.apps": true, "pods": false} {
			for stored := range c.Store.View().List(kind, "") {
				if decoded := c.Decoder.Has(stored); decoded != want {
					t.Errorf("%s is decoded: %t, want %t", stored.Key, decoded, want)
				}
			}
		}
	})
}

func TestEmptyZoneGetsPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		inZone := func(zone string, names ...string) {
			for _, node := range c.ReadyNodes(names...) {
				plantest.Edit(c, node, func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = zone })
			}
		}
		inZone("east", "e1", "e2")
		plantest.Create(c, plantest.Deployment("web", 2))
		f := &fixture{c, NewPlanner()}
		f.work()
		inZone("west", "w1")
		f.run(3, time.Minute)
		if c.Placement()["w1"] != 1 || f.moves() != 1 {
			t.Errorf("after %d moves the pods are on %v", f.moves(), c.Placement())
		}
	})
}

func TestFlappingNodeGetsNoPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		f := crowded(c, plantest.Deployment("web", 2))
		c.ReadyNodes("b")
		for range 5 {
			f.run(5, 10*time.Second)
			c.Judge("b", wire.Unreachable)
			c.Judge("b", wire.Reachable)
		}
		c.WantPlacement("a:2")
		f.run(2, time.Minute)
		c.WantPlacement("a:1 b:1")
	})
}

func TestWhichPodsMove(t *testing.T) {
	type edit = func(*plantest.Cluster, *appsv1.Deployment)
	annotate := func(value string) edit {
		return func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Annotations = map[string]string{wire.AnnotationRebalance: value}
		}
	}
	annotatePods := func(key, value string) edit {
		return func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Template.Annotations = map[string]string{key: value}
		}
	}
	mount := func(source corev1.VolumeSource) edit {
		return func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
		}
	}
	budget := func(unavailable int32) edit {
		return func(c *plantest.Cluster, d *appsv1.Deployment) {
			plantest.Create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
				Spec: policyv1.PodDisruptionBudgetSpec{Selector: d.Spec.Selector, MaxUnavailable: new(intstr.FromInt32(unavailable))}})
		}
	}
	emptyDir := mount(corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	for _, test := range []struct {
		name        string
		edit        edit
		moves       int
		event, text string
	}{
		{name: "off for the cluster", edit: func(c *plantest.Cluster, _ *appsv1.Deployment) { c.Config.Rebalance = false }},
		{name: "off for the Deployment", edit: annotate("false")},
		{name: "bad annotation", edit: annotate("no"), event: "InvalidAnnotation", text: `not "no"`},
		{name: "not safe to evict", edit: annotatePods("cluster-autoscaler.kubernetes.io/safe-to-evict", "false")},
		{name: "fenced", edit: annotatePods(wire.AnnotationFence, "20s")},
		{name: "emptyDir", edit: emptyDir},
		{name: "hostPath", edit: mount(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}})},
		{name: "disposable emptyDir", edit: func(c *plantest.Cluster, d *appsv1.Deployment) { emptyDir(c, d); annotate("true")(c, d) }, moves: 1},
		{name: "Recreate", edit: func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		}},
		{name: "no surge", edit: func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromString("0%"))
		}},
		{name: "prefers its node", edit: func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"cpu": apiresource.MustParse("2")} // it is full
			d.Spec.Template.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{
				Weight: 1, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"a"}}}}}}}}
		}},
		{name: "budget with a disruption", edit: budget(1), moves: 1},
		{name: "budget without one", edit: budget(0), event: "RebalanceBlocked", text: "PodDisruptionBudget web"},
		{name: "full quota", edit: func(c *plantest.Cluster, _ *appsv1.Deployment) { plantest.Create(c, plantest.PodQuota(2)) }, event: "RebalanceBlocked", text: "exceeded quota"},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := plantest.Deployment("web", 2)
				test.edit(c, d)
				f := crowded(c, d)
				c.WantPlacement("a:2")
				plantest.Edit(c, c.ReadyNodes("b")[0], plantest.WithAgent)
				f.run(3, time.Minute)
				if f.moves() != test.moves || c.Placement()["b"] != test.moves {
					t.Errorf("after %d moves the pods are on %v; want %d moves", f.moves(), c.Placement(), test.moves)
				}
				if test.event != "" {
					c.WantEvents(test.event, 1, test.text)
				}
			})
		})
	}
}

func TestFailedMovesAreNotTriedForever(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		f := crowded(c, plantest.Deployment("web", 2))
		c.CheckPodBounds(t, 2, 3)
		c.ReadyNodes("b") // it starts no pod
		begun := 0
		for i := range 40 {
			if i%7 == 6 {
				f.planner = NewPlanner() // a new leader
			}
			begun += c.Plan(f.planner)
			c.Settle(deployment.Plan)
			c.SettleNew(scheduling.NewPlanner)
			c.StopTerminating()
			time.Sleep(4 * time.Minute)
		}
		c.WantPlacement("a:2")
		if begun != maxAttempts {
			t.Errorf("%d moves began, want %d", begun, maxAttempts)
		}
		c.Judge("b", wire.Unreachable) // it is repaired
		c.Judge("b", wire.Reachable)
		f.run(2, time.Minute)
		c.WantPlacement("a:1 b:1")
	})
}

func TestFewDeploymentsMoveAtOnceAndAllGetTheirTurn(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		var all []*appsv1.Deployment
		for i := range 10 {
			all = append(all, plantest.Deployment(fmt.Sprint("web", i), 2))
		}
		f := crowded(c, all...)
		c.CheckPodBounds(t, 20, 20+minMoves)
		c.ReadyNodes("b")
		f.run(1, time.Minute)
		if begun := c.Plan(f.planner) + c.Plan(f.planner); begun != minMoves {
			t.Errorf("%d moves began at once, want %d", begun, minMoves)
		}
		f.work()
		f.run(1, time.Minute)
		c.WantPlacement("a:10 b:10")
	})
}

// TestRebalancingEnds lets nodes join a random cluster, with new leaders in between. The moves must
// end, none may fail or cost a ready pod, and a Deployment without constraints ends up spread.
func TestRebalancingEnds(t *testing.T) {
	moves := 0
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				random := rand.New(rand.NewPCG(seed, 1))
				nodes := joinRandomNodes(c, random, "old", 1+random.IntN(2))
				plantest.Create(c, plantest.Deployment("plain", int32(2+random.IntN(7))))
				for i := range 3 {
					d, like := plantest.Deployment(fmt.Sprint("a", i), int32(1+random.IntN(4))), plantest.RandomPod(random, "")
					d.Spec.Template.Spec, d.Spec.Template.Spec.Priority = like.Spec, nil
					plantest.Create(c, d)
				}
				f := &fixture{c, NewPlanner()}
				f.work()
				nodes = append(nodes, joinRandomNodes(c, random, "new", 1+random.IntN(3))...)
				f.work()
				c.CheckPodBounds(t, plantest.CountReady(c.Pods("")), len(c.Pods(""))+minMoves)
				for range 3 {
					f.planner = NewPlanner()
					f.run(3, time.Minute)
				}
				before := len(c.Proposed)
				f.run(3, time.Hour)
				if len(c.Proposed) != before {
					t.Errorf("pods still move: %v", c.Events("Rebalancing"))
				}
				c.WantEvents("MoveFailed", 0, "")
				plain := slices.DeleteFunc(c.Pods(""), func(p *corev1.Pod) bool { return p.Labels["app"] != "plain" })
				spread := podcontrol.NewSpread(c.World(), plain)
				for _, pod := range plain {
					for _, to := range nodes {
						if spread.Improves(pod.Spec.NodeName, to) {
							t.Errorf("pod %s on %s would be better on %s; all are on %v", pod.Name, pod.Spec.NodeName, to, slices.Sorted(maps.Keys(c.Placement())))
						}
					}
				}
				moves += f.moves()
			})
		})
	}
	if moves < int(*seeds) {
		t.Errorf("only %d moves in %d seeds", moves, *seeds)
	}
}

func joinRandomNodes(c *plantest.Cluster, random *rand.Rand, prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
		node := c.ReadyNodes(names[i])[0]
		if zone := random.IntN(3); zone > 0 {
			plantest.Edit(c, node, func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = fmt.Sprint("z", zone) })
		}
	}
	return names
}
