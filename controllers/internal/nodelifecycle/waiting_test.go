package nodelifecycle

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/controllers/internal/cronjob"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
)

const safeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict"

// outcome is what becomes of a pod whose node stays away.
type outcome string

const (
	replaced    outcome = "replaced"
	stays       outcome = "stays"
	terminating outcome = "terminating"
)

// reconcile lets time pass with heartbeats from the given nodes, and runs all controllers of pods.
func reconcile(c *plantest.Cluster, d time.Duration, alive ...string) {
	for end := time.Now().Add(d); ; time.Sleep(10 * time.Second) {
		c.Heartbeat(alive...)
		for range 2 {
			for _, planner := range []plan.Func{Plan, deployment.Plan, statefulset.Plan, cronjob.Plan, job.Plan} {
				c.Settle(planner)
			}
			c.SettleNew(scheduling.NewPlanner)
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

func join(c *plantest.Cluster, names ...string) {
	for _, node := range c.ReadyNodes(names...) {
		plantest.Edit(c, node, func(n *corev1.Node) {
			n.Status.DeclaredFeatures = []string{resource.FeatureFence, poddata.Feature}
			plantest.WithAgent(n)
			n.Labels = map[string]string{corev1.LabelHostname: n.Name}
		})
	}
}

// runOnW1 creates a workload, and returns its running pod. The node w2 joins afterwards.
func runOnW1(c *plantest.Cluster, workload plan.Object) *corev1.Pod {
	c.T.Helper()
	join(c, "w1")
	plantest.Create(c, workload)
	reconcile(c, time.Minute, "w1")
	c.WantPlacement("w1:1")
	c.RunAll(plantest.AnyPod)
	join(c, "w2")
	return c.Pods("default")[0]
}

func loseW1(c *plantest.Cluster) {
	c.Judge("w1", wire.Lost)
	reconcile(c, 10*time.Minute, "w2")
}

func releaseW1(c *plantest.Cluster, effect corev1.TaintEffect) {
	plantest.Edit(c, plantest.Node("w1"), func(n *corev1.Node) {
		n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: effect})
	})
}

func returnW1(c *plantest.Cluster) {
	plantest.Edit(c, plantest.Node("w1"), plantest.AsReady)
	c.Judge("w1", wire.Reachable)
	reconcile(c, time.Minute, "w1", "w2")
}

func outcomeOf(c *plantest.Cluster, pod *corev1.Pod) outcome {
	switch {
	case !c.Exists(pod):
		return replaced
	case plantest.Read(c, pod).DeletionTimestamp != nil:
		return terminating
	}
	return stays
}

func withVolume(source corev1.VolumeSource, readOnly bool) *appsv1.Deployment {
	d := plantest.Deployment("db", 1)
	spec := &d.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", ReadOnly: readOnly}}
	return d
}

func withHostPath(path string, kind corev1.HostPathType, readOnly bool) *appsv1.Deployment {
	return withVolume(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path, Type: &kind}}, readOnly)
}

func withClaim(c *plantest.Cluster, mode corev1.PersistentVolumeAccessMode, edit func(*corev1.PersistentVolumeSpec)) *appsv1.Deployment {
	volume, claim := plantest.Volume("data", "", "1Gi"), plantest.Claim("data", "", "1Gi")
	edit(&volume.Spec)
	claim.Spec.AccessModes, claim.Spec.VolumeName = []corev1.PersistentVolumeAccessMode{mode}, plantest.Create(c, volume).Name
	plantest.Edit(c, plantest.Create(c, claim), func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = corev1.ClaimBound })
	return withVolume(corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}, false)
}

func onNFS(v *corev1.PersistentVolumeSpec) {
	v.PersistentVolumeSource = corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "files.test", Path: "/"}}
}

func annotated(d *appsv1.Deployment, key, value string) *appsv1.Deployment {
	d.Spec.Template.Annotations = map[string]string{key: value}
	return d
}

func TestWhatWaitsForALostNode(t *testing.T) {
	type workload func(*plantest.Cluster) plan.Object
	just := func(obj plan.Object) workload { return func(*plantest.Cluster) plan.Object { return obj } }
	nfs := func(mode corev1.PersistentVolumeAccessMode, edit func(*appsv1.Deployment)) workload {
		return func(c *plantest.Cluster) plan.Object {
			d := withClaim(c, mode, onNFS)
			edit(d)
			return d
		}
	}
	asItIs := func(*appsv1.Deployment) {}
	impatient := withHostPath("/srv/db", "", false)
	impatient.Spec.Template.Spec.Tolerations = []corev1.Toleration{
		{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64(5))}}
	set := plantest.StatefulSet("db", 1)
	set.Spec.Template.Spec = withHostPath("/srv/db", "", false).Spec.Template.Spec
	indexed := plantest.CronJob(batchv1.ForbidConcurrent)
	indexed.Spec.JobTemplate.Spec.CompletionMode = new(batchv1.IndexedCompletion)
	indexed.Spec.JobTemplate.Spec.BackoffLimitPerIndex = new(int32(3))
	for _, test := range []struct {
		name     string
		workload workload
		want     outcome
		why      string
	}{
		{"no volume", just(plantest.Deployment("db", 1)), replaced, ""},
		{"emptyDir", just(withVolume(corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, false)), replaced, "it is the only replica"},
		{"hostPath", just(withHostPath("/srv/db", "", false)), stays, "its hostPath /srv/db stays on its node"},
		{"hostPath with a short toleration", just(impatient), stays, "its hostPath /srv/db stays on its node"},
		{"hostPath of a StatefulSet", just(set), stays, "its hostPath /srv/db stays on its node"},
		{"StatefulSet", just(plantest.StatefulSet("db", 1)), terminating, "its StatefulSet does not replace it"},
		{"read-only hostPath", just(withHostPath("/srv/db", "", true)), replaced, ""},
		{"system path", just(withHostPath("/etc/localtime", "", false)), replaced, ""},
		{"socket", just(withHostPath("/run/log.sock", corev1.HostPathSocket, false)), replaced, ""},
		{"hostPath with rebalance", just(annotated(withHostPath("/srv/db", "", false), wire.AnnotationRebalance, "true")), replaced, ""},
		{"hostPath with safe-to-evict", just(annotated(withHostPath("/srv/db", "", false), safeToEvict, "true")), replaced, ""},
		{"claim of a hostPath", func(c *plantest.Cluster) plan.Object {
			return withClaim(c, corev1.ReadWriteOnce, func(*corev1.PersistentVolumeSpec) {})
		}, stays, "its hostPath /srv/data stays on its node"},
		{"ReadWriteOncePod", nfs(corev1.ReadWriteOncePod, asItIs), terminating, "its claim data allows a single writer"},
		{"ReadWriteOnce", nfs(corev1.ReadWriteOnce, asItIs), terminating, "its claim data allows a single writer"},
		{"ReadWriteOnce with safe-to-evict", nfs(corev1.ReadWriteOnce, func(d *appsv1.Deployment) {
			annotated(d, safeToEvict, "true")
		}), terminating, "its claim data allows a single writer"},
		{"ReadWriteOnce with fencing", nfs(corev1.ReadWriteOnce, func(d *appsv1.Deployment) {
			annotated(d, wire.AnnotationFence, "20s").Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		}), replaced, ""},
		{"a reader of ReadWriteOnce", nfs(corev1.ReadWriteOnce, func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = true
		}), replaced, ""},
		{"ReadWriteMany", nfs(corev1.ReadWriteMany, asItIs), replaced, ""},
		{"Job with ReadWriteOnce", func(c *plantest.Cluster) plan.Object {
			j := plantest.Job("db", plantest.JobSpec(1, 1))
			j.Spec.Template.Spec.Volumes = withClaim(c, corev1.ReadWriteOnce, onNFS).Spec.Template.Spec.Volumes
			return j
		}, terminating, "its claim data allows a single writer"},
		{"Job", just(plantest.Job("db", plantest.JobSpec(1, 1))), replaced, ""},
		{"CronJob with Forbid", just(plantest.CronJob(batchv1.ForbidConcurrent)), terminating, "its CronJob forbids concurrent runs"},
		{"indexed CronJob with Forbid", just(indexed), terminating, "its CronJob forbids concurrent runs"},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				pod := runOnW1(c, test.workload(c))
				loseW1(c)
				got, started := outcomeOf(c, pod), c.Placement()["w2"] > 0
				if got != test.want || started != (test.want == replaced) {
					t.Fatalf("the pod is %s, want %s; the active pods are on %v", got, test.want, c.Placement())
				}
				events := strings.Join(c.Events(reasonWaitingForNode), "\n")
				if !strings.Contains(events, test.why) || (test.why == "") != (events == "") {
					t.Errorf("the pod says %q, want %q", events, test.why)
				}
				releaseW1(c, corev1.TaintEffectNoExecute)
				reconcile(c, time.Minute, "w2")
				c.WantPlacement("w2:1")
			})
		})
	}
}

func TestWaysToEndTheWaitForAHostPath(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(*plantest.Cluster, *corev1.Pod)
		want outcome
	}{
		"the node returns":    {func(c *plantest.Cluster, _ *corev1.Pod) { returnW1(c) }, stays},
		"any out-of-service":  {func(c *plantest.Cluster, _ *corev1.Pod) { releaseW1(c, corev1.TaintEffectNoSchedule) }, replaced},
		"the Node is deleted": {func(c *plantest.Cluster, _ *corev1.Pod) { plantest.Remove(c, plantest.Node("w1")) }, replaced},
		"the pod is deleted":  {func(c *plantest.Cluster, pod *corev1.Pod) { plantest.Remove(c, pod) }, replaced},
		"the pod is annotated": {func(c *plantest.Cluster, pod *corev1.Pod) {
			plantest.Edit(c, pod, func(p *corev1.Pod) { p.Annotations = map[string]string{wire.AnnotationRebalance: "true"} })
		}, replaced},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				pod := runOnW1(c, withHostPath("/srv/db", "", false))
				loseW1(c)
				test.end(c, pod)
				reconcile(c, 20*time.Second, "w2")
				if got := outcomeOf(c, pod); got != test.want || len(c.Pods("default")) != 1 {
					t.Errorf("the pod is %s, want %s; the active pods are on %v", got, test.want, c.Placement())
				}
			})
		})
	}
}

// An agent that shuts its machine down reports the node as not ready, and leaves its pods bound.
func TestHostPathWaitsForANodeThatIsNotReady(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		pod := runOnW1(c, withHostPath("/srv/db", "", false))
		plantest.Edit(c, plantest.Node("w1"), func(n *corev1.Node) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionFalse}}
		})
		reconcile(c, 10*time.Minute, "w1", "w2")
		if got := outcomeOf(c, pod); got != stays {
			t.Errorf("the pod is %s", got)
		}
		c.WantEvents(reasonWaitingForNode, 1, "stays on its node")
	})
}

// The old pod writes until its agent has learned of the eviction, and has stopped it.
func TestSuccessorWaitsForTheReportOfAReturnedNode(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		runOnW1(c, withClaim(c, corev1.ReadWriteOnce, onNFS))
		loseW1(c)
		returnW1(c)
		c.WantPlacement(":1")
		why := podutil.Condition(c.ActivePods("default")[0], corev1.PodScheduled).Message
		if !strings.Contains(why, "may still run on node w1") {
			t.Errorf("the successor says %q", why)
		}
		c.StopTerminating()
		reconcile(c, 0, "w1", "w2")
		if c.Placement()[""] > 0 {
			t.Error("the successor still waits")
		}
	})
}

func TestPodOfALocalClaimIsRemovedAsUsual(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		pod := runOnW1(c, withClaim(c, corev1.ReadWriteOnce, func(v *corev1.PersistentVolumeSpec) {
			v.PersistentVolumeSource = corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/srv/db"}}
			v.NodeAffinity = resource.OnNode("w1")
		}))
		loseW1(c)
		c.WantPlacement(":1")
		if c.Exists(pod) {
			t.Error("the pod blocks its claim, although its successor can run only on the same node")
		}
	})
}
