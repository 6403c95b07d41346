package nodelifecycle

import (
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// cost is how long a lost node keeps a pod's successor from another node, with default settings.
type cost string

const (
	seconds    cost = "seconds"
	twoMinutes cost = "under two minutes"
	sixMinutes cost = "six minutes"
	wait       cost = "a wait for the node"
)

// shape changes a Deployment with one replica.
type shape func(*plantest.Cluster, *appsv1.Deployment)

func addVolume(d *appsv1.Deployment, name string, source corev1.VolumeSource, paths ...string) {
	spec := &d.Spec.Template.Spec
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	for _, path := range paths {
		spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: name, MountPath: path})
	}
}

func emptyDir(name string, paths ...string) shape {
	return func(_ *plantest.Cluster, d *appsv1.Deployment) {
		addVolume(d, name, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, paths...)
	}
}

func inMemory(_ *plantest.Cluster, d *appsv1.Deployment) {
	addVolume(d, "shm", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}, "/cache")
}

func hostPath(path string) shape {
	return func(_ *plantest.Cluster, d *appsv1.Deployment) {
		addVolume(d, "host", corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}, "/host")
	}
}

func onW1(v *corev1.PersistentVolumeSpec) {
	v.PersistentVolumeSource = corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/srv/db"}}
	v.NodeAffinity = resource.OnNode("w1")
}

func claim(mode corev1.PersistentVolumeAccessMode, edit func(*corev1.PersistentVolumeSpec)) shape {
	return func(c *plantest.Cluster, d *appsv1.Deployment) {
		addVolume(d, "claim", withClaim(c, mode, edit).Spec.Template.Spec.Volumes[0].VolumeSource, "/claim")
	}
}

func recreate(_ *plantest.Cluster, d *appsv1.Deployment) {
	d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
}

func noSurge(_ *plantest.Cluster, d *appsv1.Deployment) {
	d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(0)), MaxUnavailable: new(intstr.FromInt32(1))}
}

func replicas(n int32) shape {
	return func(_ *plantest.Cluster, d *appsv1.Deployment) { d.Spec.Replicas = &n }
}

func hostPort(_ *plantest.Cluster, d *appsv1.Deployment) {
	d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 5432, HostPort: 5432}}
}

func disposable(_ *plantest.Cluster, d *appsv1.Deployment) { annotated(d, safeToEvict, "true") }

func tolerates(seconds *int64) shape {
	return func(_ *plantest.Cluster, d *appsv1.Deployment) {
		d.Spec.Template.Spec.Tolerations = []corev1.Toleration{
			{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: seconds}}
	}
}

func shaped(c *plantest.Cluster, shapes ...shape) *appsv1.Deployment {
	d := plantest.Deployment("db", 1)
	for _, s := range shapes {
		s(c, d)
	}
	return d
}

func asStatefulSet(d *appsv1.Deployment) *appsv1.StatefulSet {
	set := plantest.StatefulSet("db", *d.Spec.Replicas)
	set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
	set.Spec.Template.Spec = d.Spec.Template.Spec
	return set
}

// report gives the pod its agent's report on each volume.
func report(c *plantest.Cluster, pod *corev1.Pod, hasData corev1.ConditionStatus) {
	plantest.Edit(c, pod, func(p *corev1.Pod) {
		for _, v := range p.Spec.Volumes {
			resource.SetPodCondition(p, corev1.PodCondition{Type: poddata.ConditionType(v.Name), Status: hasData, LastTransitionTime: metav1.Now()})
		}
	})
}

// TestWhatALostNodeCosts has each shape of workload that widely used charts have, and the cases beside them.
func TestWhatALostNodeCosts(t *testing.T) {
	const noFiles, files = corev1.ConditionFalse, corev1.ConditionTrue
	data, tmp := emptyDir("data", "/data"), emptyDir("tmp", "/tmp")
	for _, test := range []struct {
		name        string
		shapes      []shape
		statefulSet bool
		reported    corev1.ConditionStatus
		olderAgent  bool
		want        cost
	}{
		{name: "no volume", want: seconds},
		{name: "a host port", shapes: []shape{hostPort}, want: seconds},
		{name: "/tmp", shapes: []shape{tmp}, want: seconds},
		{name: "/var/cache and /var/run", shapes: []shape{emptyDir("cache", "/var/cache/nginx", "/var/run")}, want: seconds},
		{name: "an emptyDir in memory", shapes: []shape{inMemory}, want: seconds},
		{name: "/tmp, and an emptyDir without files", shapes: []shape{tmp, data}, reported: noFiles, want: seconds},
		{name: "two replicas with files", shapes: []shape{data, replicas(2)}, reported: files, want: seconds},
		{name: "disposable files", shapes: []shape{data, disposable}, reported: files, want: seconds},
		{name: "the hostPath /var/log", shapes: []shape{hostPath("/var/log")}, want: seconds},
		{name: "the kubelet's directory", shapes: []shape{hostPath("/var/lib/kubelet/pods")}, want: seconds},
		{name: "a ReadWriteMany claim", shapes: []shape{claim(corev1.ReadWriteMany, onNFS)}, want: seconds},

		{name: "Recreate", shapes: []shape{recreate}, want: twoMinutes},
		{name: "no surge", shapes: []shape{noSurge}, want: twoMinutes},
		{name: "Recreate with /tmp", shapes: []shape{recreate, tmp}, want: twoMinutes},
		{name: "Recreate with the kubelet's directory", shapes: []shape{recreate, hostPath("/var/lib/kubelet/pods")}, want: twoMinutes},
		{name: "Recreate, and two replicas with files", shapes: []shape{recreate, data, replicas(2)}, reported: files, want: twoMinutes},
		{name: "a device without a type", shapes: []shape{hostPath("/dev/ttyUSB0")}, want: twoMinutes},
		{name: "a socket in /var/run", shapes: []shape{hostPath("/var/run/docker.sock")}, want: twoMinutes},
		{name: "a socket that its agent reports", shapes: []shape{hostPath("/srv/app.sock")}, reported: noFiles, want: twoMinutes},
		{name: "files, and a toleration as long as the default", shapes: []shape{data, tolerates(new(int64(60)))}, reported: files, want: twoMinutes},

		{name: "an emptyDir with files", shapes: []shape{tmp, data}, reported: files, want: sixMinutes},
		{name: "one emptyDir at /tmp and elsewhere", shapes: []shape{emptyDir("all", "/tmp", "/opt/app")}, reported: files, want: sixMinutes},
		{name: "an emptyDir without a report", shapes: []shape{data}, want: sixMinutes},
		{name: "a report that an older agent has left", shapes: []shape{data}, reported: noFiles, olderAgent: true, want: sixMinutes},
		{name: "Recreate, and an emptyDir without files", shapes: []shape{recreate, data}, reported: noFiles, want: sixMinutes},
		{name: "Recreate, the kubelet's directory, and an emptyDir for a socket",
			shapes: []shape{recreate, hostPath("/var/lib/kubelet/pods"), emptyDir("socket", "/csi")}, reported: noFiles, want: sixMinutes},

		{name: "a toleration without a limit", shapes: []shape{tolerates(nil)}, want: wait},
		{name: "a local claim", shapes: []shape{claim(corev1.ReadWriteOnce, onW1), tmp}, want: wait},
		{name: "a ReadWriteOnce claim", shapes: []shape{claim(corev1.ReadWriteOnce, onNFS)}, want: wait},
		{name: "two replicas on one node with a ReadWriteOnce claim", shapes: []shape{claim(corev1.ReadWriteOnce, onNFS), replicas(2)}, want: wait},
		{name: "a hostPath", shapes: []shape{hostPath("/srv/db")}, reported: files, want: wait},
		{name: "a hostPath below /tmp", shapes: []shape{hostPath("/tmp/db")}, want: wait},
		{name: "a block device without a type", shapes: []shape{hostPath("/dev/sdb")}, want: wait},
		{name: "a StatefulSet", statefulSet: true, want: wait},
		{name: "a StatefulSet with an emptyDir", shapes: []shape{data}, statefulSet: true, want: wait},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				join(c, "w1")
				if d := shaped(c, test.shapes...); test.statefulSet {
					plantest.Create(c, asStatefulSet(d))
				} else {
					plantest.Create(c, d)
				}
				runPods(c, "w1")
				for _, pod := range c.Pods("default") {
					if test.reported != "" {
						report(c, pod, test.reported)
					}
				}
				if test.olderAgent {
					plantest.Edit(c, plantest.Node("w1"), func(n *corev1.Node) { n.Status.DeclaredFeatures = nil })
				}
				join(c, "w2")
				if got := costOfLosingW1(c); got != test.want {
					t.Errorf("the loss costs %s, want %s", got, test.want)
				}
			})
		})
	}
}

// runPods schedules and starts what can run on the nodes, and stops the terminating pods there.
func runPods(c *plantest.Cluster, alive ...string) {
	isAlive := func(pod *corev1.Pod) bool {
		return slices.Contains(alive, pod.Spec.NodeName)
	}
	for range 4 {
		reconcile(c, 0, alive...)
		c.RunAll(isAlive)
		for _, pod := range c.Pods("default") {
			if pod.DeletionTimestamp != nil && isAlive(pod) {
				c.MustApply((&plan.Change{}).Remove(pod))
			}
		}
	}
	reconcile(c, 0, alive...)
}

func costOfLosingW1(c *plantest.Cluster, others ...string) cost {
	c.Judge("w1", wire.Lost)
	for _, step := range []struct {
		after time.Duration
		cost  cost
	}{{0, seconds}, {110 * time.Second, twoMinutes}, {230 * time.Second, "sooner than in Kubernetes"}, {20 * time.Second, sixMinutes}, {time.Minute, "over six minutes"}} {
		if reconcile(c, step.after, append(others, "w2")...); c.Placement()["w2"] > 0 {
			return step.cost
		}
	}
	return wait
}

func TestRebootOfTwoMinutesEndsNoPodForNothing(t *testing.T) {
	data := emptyDir("data", "/data")
	pinned := func(_ *plantest.Cluster, d *appsv1.Deployment) {
		d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "w1"}
	}
	for name, workload := range map[string]func(*plantest.Cluster) plan.Object{
		"an only replica":        func(c *plantest.Cluster) plan.Object { return shaped(c, data) },
		"a StatefulSet":          func(c *plantest.Cluster) plan.Object { return asStatefulSet(shaped(c, data, replicas(2))) },
		"one without volumes":    func(c *plantest.Cluster) plan.Object { return asStatefulSet(shaped(c)) },
		"no controller":          func(*plantest.Cluster) plan.Object { return plantest.Pod("bare", nil) },
		"a local claim":          func(c *plantest.Cluster) plan.Object { return shaped(c, claim(corev1.ReadWriteOnce, onW1)) },
		"a single writer":        func(c *plantest.Cluster) plan.Object { return shaped(c, claim(corev1.ReadWriteOncePod, onNFS)) },
		"no other node is right": func(c *plantest.Cluster) plan.Object { return shaped(c, recreate, pinned) },
	} {
		for _, orderly := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
					join(c, "w1")
					plantest.Create(c, workload(c))
					runPods(c, "w1")
					join(c, "w2")
					before := c.Pods("default")
					if orderly {
						plantest.Edit(c, plantest.Node("w1"), func(n *corev1.Node) {
							n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionFalse}}
						})
						reconcile(c, 0, "w1", "w2")
					}
					c.Judge("w1", wire.Lost)
					reconcile(c, 2*time.Minute, "w2")
					if len(c.Events(reasonWaitingForNode)) == 0 {
						t.Error("no event says why the pod is not replaced")
					}
					returnW1(c)
					for _, pod := range before {
						if got := outcomeOf(c, pod); got != stays {
							t.Errorf("after an orderly shutdown (%v), pod %s is %s", orderly, pod.Name, got)
						}
					}
				})
			})
		}
	}
}

func TestReleaseEndsTheLingering(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		runOnW1(c, asStatefulSet(shaped(c, emptyDir("data", "/data"))))
		c.Judge("w1", wire.Lost)
		reconcile(c, time.Minute, "w2")
		c.WantEvents(reasonWaitingForNode, 1, corev1.TaintNodeOutOfService)
		releaseW1(c, corev1.TaintEffectNoExecute)
		reconcile(c, 10*time.Second, "w2")
		c.WantPlacement("w2:1")
	})
}

func TestShorterEvictionGraceIsForAllPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Config.EvictionGrace = 20 * time.Second
		runOnW1(c, shaped(c, emptyDir("data", "/data")))
		if got := costOfLosingW1(c); got != twoMinutes {
			t.Errorf("the loss costs %s", got)
		}
	})
}

func TestPodWithDataStaysAfterAnEarlyCopy(t *testing.T) {
	for name, test := range map[string]struct {
		writers []string // by node, in the order of their first files
		want    string
	}{
		"neither has written":                     {nil, "w1:1"},
		"only the original has written":           {[]string{"w1"}, "w1:1"},
		"the original has written first":          {[]string{"w1", "w2"}, "w1:1"},
		"only the copy has written":               {[]string{"w2"}, "w2:1"},
		"the original has written after the copy": {[]string{"w2", "w1"}, "w2:1"},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				report(c, runOnW1(c, shaped(c, emptyDir("data", "/data"))), corev1.ConditionFalse)
				c.Judge("w1", wire.Lost)
				runPods(c, "w2")
				reconcile(c, 3*time.Minute, "w2")
				c.WantPlacement("w1:1 w2:1")
				pods := map[string]*corev1.Pod{}
				for _, pod := range c.Pods("default") {
					pods[pod.Spec.NodeName] = pod
					report(c, pod, corev1.ConditionFalse)
				}
				for _, node := range test.writers {
					time.Sleep(2 * time.Second)
					report(c, pods[node], corev1.ConditionTrue)
				}
				c.RunAll(plantest.AnyPod)
				returnW1(c)
				c.WantPlacement(test.want)
			})
		})
	}
}
