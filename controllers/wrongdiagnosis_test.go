package controllers

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/cronjob"
	"github.com/shepherd-project/shepherd/controllers/internal/daemonset"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/namespace"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/persistentvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
	"github.com/shepherd-project/shepherd/fsm"
)

// diagnosis is a state in which the planner's next pass deletes the victim.
type diagnosis struct {
	planner plan.Func
	victim  fsm.Key
	refute  func() // shows that the victim is still wanted
}

// TestWrongDiagnosisDeletesNothing refutes each deletion before it is planned, and between its
// plan and its commit. A third run refutes nothing, to show that the deletion was due.
func TestWrongDiagnosisDeletesNothing(t *testing.T) {
	for name, prepare := range map[string]func(*plantest.Cluster) diagnosis{
		"garbage gets a new owner":         adoptedGarbage,
		"a cascade becomes orphaning":      orphanedInstead,
		"a CRD is created again":           recreatedCRD,
		"a namespace is created again":     recreatedNamespace,
		"an address has a new holder":      reusedAddress,
		"a volume's policy becomes Retain": retainedVolume,
		"a Deployment keeps its history":   deploymentHistory,
		"a StatefulSet keeps its history":  statefulSetHistory,
		"a DaemonSet keeps its history":    daemonSetHistory,
		"a CronJob keeps its history":      cronJobHistory,
		"a Job's TTL is removed":           keptJob,
		"a scale-down is undone":           undoneScaleDown,
		"a preemptor is deleted":           deletedPreemptor,
		"a node returns at the eviction":   returnedNode,
		"a pod tolerates the outage":       tolerantPod,
		"a deleted node registers again":   recreatedNode,
		"an event occurs again":            repeatedEvent,
		"a daemon's node is relabeled":     relabeledNode,
		"a daemon's node is untainted":     untaintedNode,
		"a daemon's node registers again":  recreatedDaemonNode,
		"a daemon's rollout is undone":     undoneDaemonRollout,
		"a daemon's successor fails":       failedSuccessor,
		"a daemon's duplicate is needed":   duplicateDaemon,
	} {
		for _, refuted := range []string{"never", "before the plan", "before the commit"} {
			t.Run(name+"/"+refuted, func(t *testing.T) {
				plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
					d := prepare(c)
					if refuted == "before the plan" {
						d.refute()
					}
					p, err := plantest.Admitted(d.planner, c.World())
					if err != nil {
						t.Fatal(err)
					}
					if refuted == "before the commit" {
						d.refute()
					}
					for _, cmd := range plantest.Commands(p) {
						c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops})
					}
					if refuted != "never" {
						c.Settle(d.planner)
					}
					stored := c.Store.View().Get(d.victim)
					if got, want := stored == nil || stored.Deleting, refuted == "never"; got != want {
						t.Errorf("%s is deleted: %v, want %v", d.victim, got, want)
					}
				})
			})
		}
	}
}

// byEditing refutes a diagnosis with an edit.
func byEditing[T plan.Object](c *plantest.Cluster, obj T, edit func(T)) func() {
	return func() { plantest.Edit(c, obj, edit) }
}

// removeByForce removes an object despite its finalizers.
func removeByForce(c *plantest.Cluster, obj plan.Object) {
	c.MustApply((&plan.Change{}).Remove(plantest.Read(c, obj)))
}

func ownedClaim(c *plantest.Cluster) (*appsv1.StatefulSet, *corev1.PersistentVolumeClaim) {
	owner, claim := plantest.Create(c, plantest.StatefulSet("db", 1)), plantest.Claim("data", "", "1Gi")
	plan.SetController(claim, owner)
	return owner, plantest.Create(c, claim)
}

func adoptedGarbage(c *plantest.Cluster) diagnosis {
	owner, claim := ownedClaim(c)
	plantest.Remove(c, owner)
	successor := plantest.Create(c, plantest.StatefulSet("db", 1))
	return diagnosis{garbage.Plan, plan.KeyOf(claim), byEditing(c, claim, func(claim *corev1.PersistentVolumeClaim) { claim.OwnerReferences[0].UID = successor.UID })}
}

func orphanedInstead(c *plantest.Cluster) diagnosis {
	owner, claim := ownedClaim(c)
	plantest.Remove(c, owner, metav1.FinalizerDeleteDependents)
	return diagnosis{garbage.Plan, plan.KeyOf(claim), byEditing(c, owner, func(s *appsv1.StatefulSet) { s.Finalizers = []string{metav1.FinalizerOrphanDependents} })}
}

func recreatedCRD(c *plantest.Cluster) diagnosis {
	crd := plantest.DefineWidgets(c, "widgets", garbage.PlanCRDs)
	widget := plantest.CreateWidget(c, "w", 1)
	removeByForce(c, crd)
	return diagnosis{garbage.PlanCRDs, plan.KeyOf(widget), func() { plantest.DefineWidgets(c, "widgets", garbage.PlanCRDs) }}
}

func recreatedNamespace(c *plantest.Cluster) diagnosis {
	ns, claim := plantest.Create(c, plantest.Namespace("shop")), plantest.Claim("data", "", "1Gi")
	claim.Namespace = ns.Name
	plantest.Create(c, claim)
	plantest.Remove(c, ns)
	return diagnosis{namespace.Plan, plan.KeyOf(claim), func() {
		removeByForce(c, ns)
		plantest.Create(c, plantest.Namespace("shop"))
	}}
}

func reusedAddress(c *plantest.Cluster) diagnosis {
	first := plantest.Create(c, plantest.Service("web", intstr.FromInt32(80)))
	c.Settle(service.Plan)
	ip := plantest.Read(c, first).Spec.ClusterIP
	plantest.Remove(c, first)
	return diagnosis{garbage.Plan, resource.ClusterIPKey(ip), func() {
		c.Settle(garbage.Plan)
		second := plantest.Service("web", intstr.FromInt32(80))
		service.SetClusterIP(second, ip)
		plantest.Create(c, second)
		c.Settle(service.Plan)
	}}
}

func retainedVolume(c *plantest.Cluster) diagnosis {
	v := plantest.Volume("disk", "", "1Gi")
	v.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "disk"}}
	v.Spec.NodeAffinity, v.Spec.PersistentVolumeReclaimPolicy = resource.OnNode("a"), corev1.PersistentVolumeReclaimDelete
	plantest.Create(c, v)
	claim := plantest.Create(c, plantest.Claim("data", "", "1Gi"))
	c.Settle(persistentvolume.Plan)
	removeByForce(c, claim)
	c.Plan(persistentvolume.Plan) // releases it
	time.Sleep(deletedvolume.Retention + time.Second)
	return diagnosis{persistentvolume.Plan, plan.KeyOf(v), byEditing(c, v, func(v *corev1.PersistentVolume) {
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	})}
}

func deploymentHistory(c *plantest.Cluster) diagnosis {
	d := plantest.Create(c, plantest.Deployment("web", 1))
	c.FinishRollout(deployment.Plan)
	first := plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default")[0]
	plantest.Edit(c, d, plantest.WithImage("v2"))
	c.FinishRollout(deployment.Plan)
	plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.RevisionHistoryLimit, d.Spec.Paused = new(int32(0)), true })
	return diagnosis{deployment.Plan, plan.KeyOf(first), byEditing(c, d, func(d *appsv1.Deployment) { d.Spec.RevisionHistoryLimit = nil })}
}

func statefulSetHistory(c *plantest.Cluster) diagnosis {
	set := plantest.Create(c, plantest.StatefulSet("db", 1))
	c.FinishRollout(statefulset.Plan)
	plantest.Edit(c, set, plantest.WithSetImage("v2"))
	c.FinishRollout(statefulset.Plan)
	plantest.Edit(c, set, func(s *appsv1.StatefulSet) { s.Spec.RevisionHistoryLimit = new(int32(0)) })
	return diagnosis{statefulset.Plan, plan.KeyOf(c.Revision(1)), byEditing(c, set, func(s *appsv1.StatefulSet) { s.Spec.RevisionHistoryLimit = nil })}
}

func daemonSetHistory(c *plantest.Cluster) diagnosis {
	set := plantest.Create(c, plantest.DaemonSet("logs"))
	c.Settle(daemonset.Plan)
	plantest.Edit(c, set, func(s *appsv1.DaemonSet) { s.Spec.Template.Spec.Containers[0].Image = "v2" })
	c.Settle(daemonset.Plan)
	plantest.Edit(c, set, func(s *appsv1.DaemonSet) { s.Spec.RevisionHistoryLimit = new(int32(0)) })
	return diagnosis{daemonset.Plan, plan.KeyOf(c.Revision(1)), byEditing(c, set, func(s *appsv1.DaemonSet) { s.Spec.RevisionHistoryLimit = nil })}
}

func completedJob(c *plantest.Cluster) *batchv1.Job {
	return plantest.Edit(c, plantest.Create(c, plantest.Job("sum", plantest.JobSpec(1, 1))), func(j *batchv1.Job) {
		j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	})
}

func cronJobHistory(c *plantest.Cluster) diagnosis {
	cron := plantest.CronJob("")
	cron.Spec.SuccessfulJobsHistoryLimit = new(int32(0))
	plantest.Create(c, cron)
	done := plantest.Edit(c, completedJob(c), func(j *batchv1.Job) { plan.SetController(j, cron) })
	return diagnosis{cronjob.Plan, plan.KeyOf(done), byEditing(c, cron, func(cron *batchv1.CronJob) { cron.Spec.SuccessfulJobsHistoryLimit = new(int32(1)) })}
}

func keptJob(c *plantest.Cluster) diagnosis {
	done := plantest.Edit(c, completedJob(c), func(j *batchv1.Job) { j.Spec.TTLSecondsAfterFinished = new(int32(0)) })
	return diagnosis{job.Plan, plan.KeyOf(done), byEditing(c, done, func(j *batchv1.Job) { j.Spec.TTLSecondsAfterFinished = nil })}
}

func undoneScaleDown(c *plantest.Cluster) diagnosis {
	set := plantest.Create(c, plantest.StatefulSet("db", 1))
	c.FinishRollout(statefulset.Plan)
	pod := plantest.Edit(c, c.Pods("default")[0], func(p *corev1.Pod) { p.Spec.NodeName = "a" })
	plantest.Edit(c, set, plantest.WithSetReplicas(0))
	return diagnosis{statefulset.Plan, plan.KeyOf(pod), byEditing(c, set, plantest.WithSetReplicas(1))}
}

func deletedPreemptor(c *plantest.Cluster) diagnosis {
	c.ReadyNodes("a")
	victim := plantest.Edit(c, c.PodOn("low", "a"), func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].HostPort = 80 })
	high := plantest.Edit(c, plantest.Create(c, plantest.Pod("high", nil)), func(p *corev1.Pod) {
		p.Spec.Containers, p.Spec.Priority = victim.Spec.Containers, new(int32(1000))
	})
	return diagnosis{scheduling.NewPlanner(), plan.KeyOf(victim), func() { plantest.Remove(c, high) }}
}

// dueForEviction returns a pod on node a, which has been silent for both graces.
func dueForEviction(c *plantest.Cluster) *corev1.Pod {
	c.ReadyNodes("a", "b")
	pod := plantest.Edit(c, c.PodOn("web", "a"), func(p *corev1.Pod) { plan.SetController(p, plantest.Create(c, plantest.ReplicaSet("web", 1))) })
	for _, grace := range []time.Duration{c.Config.NodeMonitorGrace, c.Config.EvictionGrace} {
		c.Settle(nodelifecycle.Plan)
		time.Sleep(grace)
		c.Heartbeat("b")
	}
	return pod
}

func returnedNode(c *plantest.Cluster) diagnosis {
	return diagnosis{nodelifecycle.Plan, plan.KeyOf(dueForEviction(c)), func() {
		c.Heartbeat("a")
		plantest.Edit(c, plantest.Node("a"), plantest.AsReady)
	}}
}

func tolerantPod(c *plantest.Cluster) diagnosis {
	pod := dueForEviction(c)
	return diagnosis{nodelifecycle.Plan, plan.KeyOf(pod), byEditing(c, pod, func(p *corev1.Pod) {
		p.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
	})}
}

func recreatedNode(c *plantest.Cluster) diagnosis {
	return diagnosis{nodelifecycle.Plan, plan.KeyOf(c.PodOn("web", "a")), func() { c.ReadyNodes("a") }}
}
