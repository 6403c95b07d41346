package runner_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/cronjob"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/persistentvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/quota"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestConflictingOwnerLeavesTheQuotaBatch(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		q := plantest.Create(c, plantest.PodQuota(100))
		for i := range 5 {
			plantest.Create(c, plantest.ReplicaSet(fmt.Sprint("web-", i), 2))
		}
		env := c.Env()
		r := runner.New(env, deployment.Controller(env.Config, nil))
		env.Propose = func(ctx context.Context, command fsm.Command) (fsm.Result, error) {
			plantest.Edit(c, plantest.ReplicaSet("web-0", 0), func(s *appsv1.ReplicaSet) { s.Spec.MinReadySeconds++ })
			return c.Propose(ctx, command)
		}
		if err := r.Pass(t.Context(), plan.Everything); err != nil {
			t.Fatal(err)
		}
		if used := plantest.Read(c, q).Status.Used.Pods().Value(); len(c.Pods("")) != 8 || used != 8 {
			t.Errorf("%d pods, %d charged, want 8", len(c.Pods("")), used)
		}
	})
}

func TestOwnersUnderOneQuotaShareACommand(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		q := plantest.Create(c, plantest.PodQuota(25))
		for i := range 10 {
			plantest.Create(c, plantest.ReplicaSet(fmt.Sprint("web-", i), 3))
		}
		c.Config.MaxStateBytes = c.Store.View().Size()
		if p, err := plantest.Admitted(deployment.Plan, c.World()); err != nil || len(p.Chains) != 10 {
			t.Errorf("owners share a command in a full state; error %v", err)
		}
		c.Config.MaxStateBytes = 0
		before := len(c.Proposed)
		c.Plan(deployment.Plan)
		if len(c.Proposed) != before+3 || len(c.Pods("")) != 25 { // and the event and the status of the last set
			t.Errorf("%d commands have made %d pods, want 3 and 25", len(c.Proposed)-before, len(c.Pods("")))
		}
		c.Settle(deployment.Plan)
		if used := plantest.Read(c, q).Status.Used.Pods().Value(); used != 25 || len(c.Pods("")) != 25 {
			t.Errorf("%d pods, and %d are charged; the quota is 25", len(c.Pods("")), used)
		}
	})
}

// At the storage quota, controllers create nothing, and delete as before.
func TestFullStateGetsNoNewObjects(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		old := plantest.Create(c, plantest.ReplicaSet("old", 4))
		c.Settle(deployment.Plan)
		plantest.Edit(c, old, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = new(int32) })
		plantest.Create(c, plantest.ReplicaSet("new", 4))

		planned := func(limit int64) (made, removed int, full bool) {
			p, err := plantest.Admitted(deployment.Plan, c.World())
			if err != nil {
				t.Fatal(err)
			}
			runner.ApplyStorageQuota(p, c.Store.View(), limit)
			runner.RoundRobin(p.Chains) // as the runner does with what is left
			for _, cmd := range plantest.Commands(p) {
				for _, op := range slices.DeleteFunc(slices.Clone(cmd.Ops), func(op fsm.Op) bool { return op.Key.Resource != res.Pods }) {
					switch op.Verb {
					case fsm.Create:
						made++
					case fsm.Delete:
						removed++
					}
				}
			}
			return made, removed, slices.Contains(p.Problems, runner.ErrStorageQuota)
		}
		size := c.Store.View().Size()
		for _, test := range []struct {
			limit int64
			made  int
			full  bool
		}{{0, 4, false}, {10 * size, 4, false}, {size / 2, 0, true}} {
			if made, removed, full := planned(test.limit); made != test.made || removed != 4 || full != test.full {
				t.Errorf("limit %d, the state has %d: %d made, %d removed, full %v", test.limit, size, made, removed, full)
			}
		}
	})
}

// A quota holds for what controllers make as it does for what users make.
func TestQuotasHoldForWhatControllersMake(t *testing.T) {
	limit := func(c *plantest.Cluster, name corev1.ResourceName) {
		plantest.Create(c, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"},
			Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{name: apiresource.MustParse("1")}}})
	}
	claims := func(c *plantest.Cluster) int {
		return len(plantest.All[*corev1.PersistentVolumeClaim](c, res.Claims, "default"))
	}
	for _, name := range []corev1.ResourceName{"count/persistentvolumeclaims", "persistentvolumeclaims", "requests.storage",
		"local.storageclass.storage.k8s.io/persistentvolumeclaims", "local.storageclass.storage.k8s.io/requests.storage"} {
		t.Run(string(name)+" of a StatefulSet", func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				limit(c, name)
				c.Settle(persistentvolume.Plan) // makes the class that claims without one get
				set := plantest.StatefulSet("db", 3)
				set.Spec.PodManagementPolicy = "Parallel"
				claim := plantest.Claim("data", "", "1")
				claim.Spec.StorageClassName = nil
				set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*claim}
				plantest.Create(c, set)
				c.Settle(statefulset.Plan)
				if claims(c) != 1 || len(c.Pods("default")) != 1 || !slices.Contains(c.EventReasons(), "FailedCreate") {
					t.Errorf("%d claims, %d pods, want 1 of each; events %v", claims(c), len(c.Pods("default")), c.EventReasons())
				}
			})
		})
	}
	t.Run("claims of another class", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			q := &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"}, Spec: corev1.ResourceQuotaSpec{
				Hard: corev1.ResourceList{"fast.storageclass.storage.k8s.io/requests.storage": apiresource.MustParse("1")}}}
			plantest.Create(c, q)
			plantest.Create(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi"))
			c.Settle(quota.Plan)
			used := plantest.Read(c, q).Status.Used["fast.storageclass.storage.k8s.io/requests.storage"]
			if !used.IsZero() {
				t.Errorf("%v is used", &used)
			}
		})
	})
	t.Run("claims of pods", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			limit(c, "count/persistentvolumeclaims")
			for _, name := range []string{"a", "b"} {
				pod := plantest.Pod(name, nil)
				pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
					VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: plantest.Claim("", volumeutil.LocalClass, "1Gi").Spec}}}}}
				plantest.Create(c, pod)
			}
			c.Settle(persistentvolume.Plan)
			if claims(c) != 1 || !slices.Contains(c.EventReasons(), "FailedCreate") {
				t.Errorf("%d claims, want 1; events %v", claims(c), c.EventReasons())
			}
		})
	})
	t.Run("pods of a Deployment, which says so", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			limit(c, corev1.ResourcePods)
			d := plantest.Create(c, plantest.Deployment("web", 2))
			c.Settle(deployment.Plan)
			failure := plantest.DeploymentCondition(&plantest.Read(c, d).Status, appsv1.DeploymentReplicaFailure)
			if failure == nil || failure.Reason != "FailedCreate" || !strings.Contains(failure.Message, "exceeded quota: q") {
				t.Errorf("condition %+v", failure)
			}
			plantest.Edit(c, d, plantest.WithReplicas(1))
			c.Settle(deployment.Plan)
			if failure := plantest.DeploymentCondition(&plantest.Read(c, d).Status, appsv1.DeploymentReplicaFailure); failure != nil {
				t.Errorf("condition %+v, although there are as many pods as wanted", failure)
			}
		})
	})
	t.Run("but not for pods that should have gone", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			limit(c, corev1.ResourcePods)
			plantest.Create(c, plantest.ReplicaSet("web", 1))
			c.Settle(deployment.Plan)
			plantest.Remove(c, c.ActivePods("default")[0], "example.com/backup")
			time.Sleep(2 * time.Second)
			c.Settle(deployment.Plan)
			if n := len(c.ActivePods("default")); n != 1 {
				t.Errorf("%d pods in place of the one that does not go; events %v", n, c.EventReasons())
			}
		})
	})
	t.Run("Jobs of a CronJob", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			limit(c, "count/jobs.batch")
			plantest.Create(c, plantest.CronJob(batchv1.AllowConcurrent))
			c.EveryMinute(3, cronjob.Plan, job.Plan, cronjob.Plan)
			if len(c.Jobs()) != 1 || !slices.Contains(c.EventReasons(), "FailedCreate") {
				t.Errorf("%d Jobs, want 1; events %v", len(c.Jobs()), c.EventReasons())
			}
		})
	})
}

func TestOverduePodsLeaveTheQuotaAtTheirDeadlines(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		q := plantest.Create(c, plantest.PodQuota(5))
		for _, grace := range []int64{20, 3} {
			plantest.Edit(c, c.PodOn(fmt.Sprint("p", grace), "lost"), func(p *corev1.Pod) { resource.SetDeleted(p, time.Now(), grace) })
		}
		// As in Kubernetes, a pod counts for one more grace period after its deletion timestamp.
		for _, want := range []struct {
			used  int64
			after time.Duration
		}{{2, 6*time.Second + 1}, {1, 34 * time.Second}, {0, 0}} {
			c.Settle(quota.Plan)
			p, err := quota.Plan(c.World())
			if err != nil {
				t.Fatal(err)
			}
			if used := plantest.Read(c, q).Status.Used.Pods().Value(); used != want.used || p.After != want.after {
				t.Fatalf("%d pods are used and the next pass is in %v, want %d and %v", used, p.After, want.used, want.after)
			}
			time.Sleep(p.After)
		}
	})
}

func TestQuotaDeadlineBeyondTheLongestDuration(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		const year = 365 * 24 * time.Hour
		plantest.Create(c, plantest.PodQuota(5))
		plantest.Edit(c, c.PodOn("slow", "lost"), func(p *corev1.Pod) { resource.SetDeleted(p, time.Now(), int64(200*year/time.Second)) })
		if p, err := quota.Plan(c.World()); err != nil || p.After < 200*year {
			t.Errorf("the next pass is in %v, want centuries; error %v", p.After, err)
		}
	})
}
