package nodelifecycle

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// preferW2 makes the scheduler choose the other node, wherever it may.
func preferW2(_ *plantest.Cluster, d *appsv1.Deployment) {
	d.Spec.Template.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
		PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{Weight: 1, Preference: corev1.NodeSelectorTerm{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"w2"}}},
		}}},
	}}
}

func cordonW1(c *plantest.Cluster, on bool) {
	plantest.Edit(c, plantest.Node("w1"), func(n *corev1.Node) { n.Spec.Unschedulable = on })
}

func wantOnlyPod(c *plantest.Cluster, image, node string) {
	c.T.Helper()
	pods := c.Pods("default")
	if len(pods) != 1 || pods[0].Spec.Containers[0].Image != image || pods[0].Spec.NodeName != node || !podutil.Ready(pods[0]) {
		c.T.Fatalf("the pods are on %v, and the sets are %v; want one of %s on %s", c.Placement(), c.ReplicaSetSizes(), image, node)
	}
}

func TestRolloutFollowsTheData(t *testing.T) {
	db, ofHostPath := hostPath("/srv/db"), func(*corev1.PersistentVolumeSpec) {}
	onlyW2 := func(_ *plantest.Cluster, d *appsv1.Deployment) {
		d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "w2"}
	}
	for name, test := range map[string]struct {
		shapes    []shape
		next      shape
		want      string
		endsFirst bool
	}{
		"a hostPath":                      {shapes: []shape{db}, want: "w1"},
		"Recreate":                        {shapes: []shape{db, recreate}, want: "w1"},
		"the claim of a hostPath":         {shapes: []shape{claim(corev1.ReadWriteOnce, ofHostPath)}, want: "w1"},
		"a host port":                     {shapes: []shape{db, hostPort}, want: "w1", endsFirst: true},
		"a local claim and a host port":   {shapes: []shape{claim(corev1.ReadWriteOnce, onW1), hostPort}, want: "w1", endsFirst: true},
		"a local ReadWriteOncePod claim":  {shapes: []shape{claim(corev1.ReadWriteOncePod, onW1)}, want: "w1", endsFirst: true},
		"a template that excludes w1":     {shapes: []shape{db}, next: onlyW2, want: "w2"},
		"a template with disposable data": {shapes: []shape{db}, next: disposable, want: "w2"},
		"logs":                            {shapes: []shape{hostPath("/var/log")}, want: "w2"},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := shaped(c, append(test.shapes, preferW2)...)
				runOnW1(c, d)
				plantest.Edit(c, d, func(d *appsv1.Deployment) {
					plantest.WithImage("v2")(d)
					if test.next != nil {
						test.next(c, d)
					}
				})
				runPods(c, "w1", "w2")
				wantOnlyPod(c, "v2", test.want)
				if endedFirst := len(c.Events("StoppingOldPod")) > 0; endedFirst != test.endsFirst {
					t.Errorf("the old pod has ended first: %v", endedFirst)
				}
			})
		})
	}
}

func TestOldPodStaysIfItsEndWouldNotHelp(t *testing.T) {
	for name, obstruct := range map[string]shape{
		"a cordon": func(c *plantest.Cluster, _ *appsv1.Deployment) { cordonW1(c, true) },
		"a request that no node meets": func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("10000")}
		},
		"a missing claim": func(_ *plantest.Cluster, d *appsv1.Deployment) {
			addVolume(d, "more", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "missing"}}, "/more")
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := shaped(c, hostPath("/srv/db"), hostPort)
				old := runOnW1(c, d)
				next := plantest.Read(c, d).DeepCopy()
				plantest.WithImage("v2")(next)
				obstruct(c, next)
				plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec = next.Spec })
				runPods(c, "w1", "w2")
				if got := outcomeOf(c, old); got != stays || c.Placement()[""] != 1 {
					t.Errorf("the old pod is %s, and the pods are on %v", got, c.Placement())
				}
			})
		})
	}
}

func TestSuccessorWaitsForItsDrainedNode(t *testing.T) {
	workloads := map[string]func(*appsv1.Deployment) plan.Object{
		"Deployment":  func(d *appsv1.Deployment) plan.Object { return d },
		"StatefulSet": func(d *appsv1.Deployment) plan.Object { return asStatefulSet(d) },
		"ReplicaSet": func(d *appsv1.Deployment) plan.Object {
			set := plantest.ReplicaSet("db", 1)
			set.Spec.Template.Spec = d.Spec.Template.Spec
			return set
		},
	}
	for name, test := range map[string]struct {
		end  func(c *plantest.Cluster, successor *corev1.Pod)
		want string
	}{
		"an uncordon":         {func(c *plantest.Cluster, _ *corev1.Pod) { cordonW1(c, false) }, "w1:1"},
		"the node's deletion": {func(c *plantest.Cluster, _ *corev1.Pod) { plantest.Remove(c, plantest.Node("w1")) }, "w2:1"},
		"the node's release": {func(c *plantest.Cluster, _ *corev1.Pod) {
			c.Judge("w1", wire.Lost)
			releaseW1(c, corev1.TaintEffectNoExecute)
		}, "w2:1"},
		"the advised annotation": {func(c *plantest.Cluster, pod *corev1.Pod) {
			plantest.Edit(c, pod, func(p *corev1.Pod) { p.Annotations = map[string]string{wire.AnnotationRebalance: "true"} })
		}, "w2:1"},
	} {
		for kind, workload := range workloads {
			t.Run(kind+" and "+name, func(t *testing.T) {
				plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
					pod := runOnW1(c, workload(shaped(c, hostPath("/srv/db"), preferW2)))
					cordonW1(c, true)
					c.MustApply((&plan.Change{}).Delete(pod, time.Now()))
					runPods(c, "w1", "w2")
					c.WantPlacement(":1")
					successor := c.Pods("default")[0]
					advice := "waits for node w1, which has its data. To start without that data, run: sheepctl annotate --overwrite pod " + successor.Name
					if why := podutil.Condition(successor, corev1.PodScheduled).Message; !strings.Contains(why, advice) {
						t.Errorf("the successor says %q", why)
					}
					test.end(c, successor)
					reconcile(c, 0, "w2")
					c.WantPlacement(test.want)
				})
			})
		}
	}
}

func TestRecordOutlastsThePods(t *testing.T) {
	for name, interlude := range map[string]func(*appsv1.Deployment){
		"no replicas": plantest.WithReplicas(0),
		"a release without the volume": func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Volumes, d.Spec.Template.Spec.Containers[0].VolumeMounts = nil, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := shaped(c, hostPath("/srv/db"), preferW2)
				runOnW1(c, d)
				spec := plantest.Read(c, d).Spec.DeepCopy()
				plantest.Edit(c, d, interlude)
				runPods(c, "w1", "w2")
				if c.Placement()["w1"] > 0 {
					t.Fatalf("the pods are on %v", c.Placement())
				}
				plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec = *spec })
				runPods(c, "w1", "w2")
				c.WantPlacement("w1:1")
			})
		})
	}
}

func TestPodsThatTieNoSuccessor(t *testing.T) {
	for name, test := range map[string]struct {
		shape   shape
		prepare func(*plantest.Cluster)
		want    string
	}{
		"one that has never started": {replicas(1), func(*plantest.Cluster) {}, "w2:1"},
		"several replicas":           {replicas(2), func(c *plantest.Cluster) { c.RunAll(plantest.AnyPod) }, "w2:2"},
		"a socket that its agent reports late": {replicas(1), func(c *plantest.Cluster) {
			runPods(c, "w1")
			report(c, c.Pods("default")[0], corev1.ConditionFalse)
		}, "w2:1"},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				join(c, "w1")
				plantest.Create(c, shaped(c, hostPath("/srv/app"), preferW2, test.shape))
				reconcile(c, 0, "w1")
				test.prepare(c)
				join(c, "w2")
				reconcile(c, 0, "w1", "w2")
				for _, pod := range c.Pods("default") {
					c.MustApply((&plan.Change{}).Remove(pod))
				}
				reconcile(c, 0, "w1", "w2")
				c.WantPlacement(test.want)
			})
		})
	}
}
