package deployment

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/disruption"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// work plans, schedules and runs pods until nothing is left to do.
func work(c *plantest.Cluster) {
	c.T.Helper()
	c.Work(Plan, scheduling.NewPlanner)
}

// spreadOut runs a Deployment on the nodes a, b and c.
func spreadOut(c *plantest.Cluster, d *appsv1.Deployment) *appsv1.Deployment {
	c.T.Helper()
	for _, node := range c.ReadyNodes("a", "b", "c") {
		plantest.Edit(c, node, func(n *corev1.Node) {
			n.Status.DeclaredFeatures = []string{resource.FeatureFence}
			plantest.WithAgent(n)
		})
	}
	plantest.Create(c, d)
	work(c)
	time.Sleep(time.Minute)
	return d
}

func podOn(c *plantest.Cluster, node string) *corev1.Pod {
	c.T.Helper()
	for _, pod := range c.ActivePods("default") {
		if pod.Spec.NodeName == node {
			return pod
		}
	}
	c.T.Fatalf("no pod is on %q", node)
	return nil
}

func wantCounts(c *plantest.Cluster, d *appsv1.Deployment, replicas, available int32) {
	c.T.Helper()
	if s := plantest.Read(c, d).Status; s.Replicas != replicas || s.AvailableReplicas != available || s.ReadyReplicas != available {
		c.T.Fatalf("%d replicas, %d ready and %d available; want %d, and %d ready and available", s.Replicas, s.ReadyReplicas, s.AvailableReplicas, replicas, available)
	}
}

func TestLostPodsAreReplacedAndTheSurplusRestoresTheSpread(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := spreadOut(c, plantest.Deployment("web", 12))
		c.WantPlacement("a:4 b:4 c:4")
		c.Judge("c", wire.Unreachable)
		work(c)
		c.WantPlacement("a:4 b:4 c:4")
		wantCounts(c, d, 12, 8)

		c.Judge("c", wire.Lost)
		work(c)
		c.WantPlacement("a:6 b:6 c:4")
		wantCounts(c, d, 12, 12)
		c.WantEvents("ReplacingLostPods", 1, podOn(c, "c").Name+" on c")

		c.CheckPodBounds(t, 12, 16)
		c.Judge("c", wire.Reachable)
		work(c)
		c.WantPlacement("a:6 b:6 c:4")
		time.Sleep(returnDelay)
		c.Settle(Plan)
		c.WantPlacement("a:4 b:4 c:4")
		wantCounts(c, d, 12, 12)
		for _, pod := range c.Pods("") {
			if deleted, marked := pod.DeletionTimestamp != nil, resource.MoveOf(pod).Reason == resource.MoveSurplus; deleted != marked {
				t.Errorf("pod %s: deleted is %v, but marked to leave its Services first is %v", pod.Name, deleted, marked)
			}
		}
	})
}

func TestReplacementStaysIfTheOriginalIsGone(t *testing.T) {
	for name, end := range map[string]func(*plantest.Cluster){
		"its machine has rebooted": func(c *plantest.Cluster) {
			c.Judge("c", wire.Reachable)
			c.Settle(Plan)
			time.Sleep(returnDelay / 2)
			c.SetReady(podOn(c, "c").Name, corev1.ConditionFalse)
			time.Sleep(returnDelay)
		},
		"its node is removed":       func(c *plantest.Cluster) { plantest.Remove(c, plantest.Node("c")) },
		"its node is lost again":    func(c *plantest.Cluster) { c.Judge("c", wire.Reachable); c.Judge("c", wire.Unreachable) },
		"the usual eviction is due": func(c *plantest.Cluster) { c.MustApply((&plan.Change{}).Remove(podOn(c, "c"))) },
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := spreadOut(c, plantest.Deployment("web", 3))
				c.Judge("c", wire.Lost)
				work(c)
				end(c)
				c.Settle(Plan)
				wantCounts(c, d, 3, 3)
				if c.Placement()["c"] != 0 {
					t.Errorf("the pods are on %v", c.Placement())
				}
			})
		})
	}
}

func TestWhichPodsAreReplacedEarly(t *testing.T) {
	tolerate := func(key string, seconds *int64) func(*plantest.Cluster, *appsv1.Deployment) {
		return func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Key: key, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: seconds}}
		}
	}
	hostPath := func(path string, readOnly bool) func(*plantest.Cluster, *appsv1.Deployment) {
		return func(_ *plantest.Cluster, d *appsv1.Deployment) {
			mount(d, corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path, Type: new(corev1.HostPathDirectoryOrCreate)}})
			d.Spec.Template.Spec.Containers[0].VolumeMounts[0].ReadOnly = readOnly
		}
	}
	nfs := corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "files.test", Path: "/"}}
	claim := func(source corev1.PersistentVolumeSource, modes ...corev1.PersistentVolumeAccessMode) func(*plantest.Cluster, *appsv1.Deployment) {
		return func(c *plantest.Cluster, d *appsv1.Deployment) {
			claim := plantest.Claim("data", "", "1Gi")
			volume := plantest.Volume("data", "", "1Gi")
			volume.Spec.PersistentVolumeSource = source
			claim.Spec.AccessModes, claim.Spec.VolumeName = modes, plantest.Create(c, volume).Name
			plantest.Edit(c, plantest.Create(c, claim), func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = corev1.ClaimBound })
			d.Spec.Template.Spec.Volumes = plantest.PodWithClaim("", "data").Spec.Volumes
		}
	}
	for _, test := range []struct {
		name     string
		edit     func(*plantest.Cluster, *appsv1.Deployment)
		replaced bool
	}{
		{"the default toleration", tolerate(corev1.TaintNodeUnreachable, new(int64(60))), true},
		{"a toleration of another taint", tolerate("example.com/gpu", nil), true},
		{"a longer toleration", tolerate(corev1.TaintNodeUnreachable, new(int64(61))), false},
		{"a longer toleration of not-ready", tolerate(corev1.TaintNodeNotReady, new(int64(300))), false},
		{"a toleration of everything", tolerate("", nil), false},
		{"ReadWriteMany", claim(nfs, corev1.ReadWriteMany), true},
		{"ReadOnlyMany", claim(nfs, corev1.ReadOnlyMany), true},
		{"ReadWriteOnce", claim(nfs, corev1.ReadWriteOnce, corev1.ReadOnlyMany), false},
		{"ReadWriteOncePod", claim(nfs, corev1.ReadWriteOncePod), false},
		{"ReadWriteMany on a hostPath", claim(corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}, corev1.ReadWriteMany), false},
		{"ReadWriteMany on a local disk", claim(corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/srv"}}, corev1.ReadWriteMany), false},
		{"hostPath", hostPath("/srv", false), false},
		{"a read-only hostPath", hostPath("/system", true), false},
		{"a read-only system path", hostPath("/etc/ssl/certs/", true), true},
		{"a writable system path", hostPath("/etc/ssl/certs", false), true},
		{"a disposable hostPath", func(c *plantest.Cluster, d *appsv1.Deployment) {
			hostPath("/srv", false)(c, d)
			d.Annotations = map[string]string{wire.AnnotationRebalance: "true"}
		}, true},
		{"emptyDir", func(_ *plantest.Cluster, d *appsv1.Deployment) { mount(d, emptyDir) }, false},
		{"a disposable emptyDir", func(_ *plantest.Cluster, d *appsv1.Deployment) {
			mount(d, emptyDir)
			d.Annotations = map[string]string{wire.AnnotationRebalance: "true"}
		}, true},
		{"an emptyDir that is safe to evict", func(_ *plantest.Cluster, d *appsv1.Deployment) {
			mount(d, emptyDir)
			d.Spec.Template.Annotations = map[string]string{"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}
		}, true},
		{"maxSurge 0", func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromInt32(0))
		}, false},
		{"maxSurge 0%, and disposable data", func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromString("0%"))
			d.Annotations = map[string]string{wire.AnnotationRebalance: "true"}
		}, false},
		{"Recreate", func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		}, false},
		{"fenced", func(_ *plantest.Cluster, d *appsv1.Deployment) {
			d.Spec.Template.Annotations = map[string]string{wire.AnnotationFence: "20s"}
		}, false},
		{"a node name", func(_ *plantest.Cluster, d *appsv1.Deployment) { d.Spec.Template.Spec.NodeName = "a" }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := plantest.Deployment("web", 1)
				test.edit(c, d)
				spreadOut(c, d)
				wantCounts(c, d, 1, 1)
				original := c.Pods("")[0]
				c.Judge(original.Spec.NodeName, wire.Lost)
				work(c)
				if n := len(c.Pods("")); n > 2 || (n == 2) != test.replaced || !c.Exists(original) {
					t.Errorf("the pods are on %v; want the original, and a replacement: %v", c.Placement(), test.replaced)
				}
			})
		})
	}
}

func TestSeveralReplicasWithAnEmptyDirAreReplacedEarly(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 2)
		mount(d, emptyDir)
		spreadOut(c, d)
		c.Judge(c.Pods("")[0].Spec.NodeName, wire.Lost)
		work(c)
		wantCounts(c, d, 2, 2)
	})
}

func TestReplicaSetOfAnotherControllerIsNotReplacedEarly(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("a")
		set := plantest.ReplicaSet("web", 1)
		set.OwnerReferences = []metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: "Rollout", Name: "web", UID: "web", Controller: new(true)}}
		plantest.Create(c, set)
		work(c)
		c.Judge("a", wire.Lost)
		work(c)
		c.WantPlacement("a:1")
		c.WantEvents("WaitingForLostNode", 1, "its Rollout may allow no surge")
	})
}

func TestEarlyReplacementRespectsQuotasAndBudgets(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		quota := plantest.Create(c, plantest.PodQuota(3))
		d := spreadOut(c, plantest.Deployment("web", 3))
		budget := plantest.Create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec: policyv1.PodDisruptionBudgetSpec{Selector: d.Spec.Selector, MaxUnavailable: new(intstr.FromInt32(1))}})
		wantAllowed := func(n int32) {
			t.Helper()
			c.Settle(disruption.Plan)
			if plantest.Read(c, budget).Status.DisruptionsAllowed != n {
				t.Fatalf("want %d disruptions allowed: %+v", n, plantest.Read(c, budget).Status)
			}
		}
		c.Judge("c", wire.Lost)
		work(c)
		c.WantPlacement("a:1 b:1 c:1")
		c.WantEvents("FailedCreate", 1, "exceeded quota")
		wantAllowed(0)
		plantest.Remove(c, quota)
		work(c)
		wantCounts(c, d, 3, 3)
		wantAllowed(1)
	})
}

func TestEarlyReplacementKeepsPlacementRules(t *testing.T) {
	spread := func(policy corev1.NodeInclusionPolicy) func(*corev1.PodSpec) {
		return func(s *corev1.PodSpec) {
			s.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{MaxSkew: 1, TopologyKey: corev1.LabelHostname,
				WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: plantest.Selector("app", "web"), NodeTaintsPolicy: &policy}}
		}
	}
	for _, test := range []struct {
		name                string
		edit                func(*corev1.PodSpec)
		replicas, available int32
	}{
		{"anti-affinity", func(s *corev1.PodSpec) {
			s.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
				LabelSelector: plantest.Selector("app", "web"), TopologyKey: corev1.LabelHostname}}}}
		}, 3, 2},
		{"host port", func(s *corev1.PodSpec) { s.Containers[0].Ports[0].HostPort = 80 }, 3, 2},
		{"spread over all nodes", spread(corev1.NodeInclusionPolicyIgnore), 9, 8},
		{"spread over usable nodes", spread(corev1.NodeInclusionPolicyHonor), 9, 9},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := plantest.Deployment("web", test.replicas)
				test.edit(&d.Spec.Template.Spec)
				spreadOut(c, d)
				original := podOn(c, "c")
				c.Judge("c", wire.Lost)
				work(c)
				wantCounts(c, d, test.replicas, test.available)
				c.Judge("c", wire.Reachable)
				time.Sleep(returnDelay)
				work(c)
				wantCounts(c, d, test.replicas, test.replicas)
				if !c.Exists(original) {
					t.Error("the original was deleted")
				}
			})
		})
	}
}

func TestRolloutFinishesWithALostNode(t *testing.T) {
	for steps := range 8 {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			d := plantest.Deployment("web", 3) // maxSurge 1, maxUnavailable 0
			plantest.Edit(c, spreadOut(c, d), plantest.WithImage("v2"))
			step := func() int {
				n := c.Plan(Plan) + c.Plan(scheduling.NewPlanner())
				lost := c.Index.Current().IsUnreachable
				c.RunAll(func(p *corev1.Pod) bool { return p.Spec.NodeName != "" && !lost(p.Spec.NodeName) })
				return n
			}
			for range steps {
				step()
			}
			c.Judge("c", wire.Lost)
			serving := func() int { return c.Placement()["a"] + c.Placement()["b"] }
			for least := min(serving(), 3); step() > 0; {
				if n := serving(); n < least || n > 4 {
					t.Fatalf("lost after %d steps: the pods are on %v; want %d to 4 on a and b", steps, c.Placement(), least)
				}
			}
			wantCounts(c, d, 3, 3)
			if reason := progressReason(plantest.Read(c, d)); reason != reasonSetAvailable || c.ReplicaSetSizes()["v1"] != 0 {
				t.Errorf("lost after %d steps: %s, sizes %v", steps, reason, c.ReplicaSetSizes())
			}
		})
	}
}

func TestReplacementsOnTheLostNodeAreLimited(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("a")
		c.Judge("a", wire.Lost)
		plantest.Create(c, plantest.ReplicaSet("web", 1))
		for range 10 { // another scheduler
			for c.Settle(Plan); c.Placement()[""] > 0; {
				plantest.Edit(c, podOn(c, ""), func(p *corev1.Pod) { p.Spec.NodeName = "a" })
			}
		}
		c.WantPlacement("a:3")
	})
}

func TestVerdictNeedsNoTick(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spreadOut(c, plantest.Deployment("web", 3))
		runners := []*runner.Runner{runner.New(c.Env(), Controller(&c.Config, nil))}
		c.Drain(runners)
		plantest.WithoutTicks(runners[0])
		c.Judge("c", wire.Lost)
		c.Drain(runners)
		c.WantPlacement(":1 a:1 b:1 c:1")
		c.Judge("c", wire.Reachable)
		c.Drain(runners)
		time.Sleep(returnDelay)
		c.Drain(runners)
		c.WantPlacement("a:1 b:1 c:1")
	})
}
