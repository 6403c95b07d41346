package runner_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/daemonset"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
	"github.com/shepherd-project/shepherd/fsm"
)

var ballast = map[string]string{"ballast": strings.Repeat("x", 200<<10)}

func largeReplicaSet(name string, replicas int32) *appsv1.ReplicaSet {
	set := plantest.ReplicaSet(name, replicas)
	set.Spec.Template.Annotations = ballast
	return set
}

// largestPass runs a controller without ticks until it rests, and returns the most bytes that one pass has proposed.
func largestPass(c *plantest.Cluster, controller plan.Controller) (most int64) {
	var proposed atomic.Int64
	env := c.Env()
	env.Propose = func(ctx context.Context, command fsm.Command) (fsm.Result, error) {
		for _, op := range command.Ops {
			proposed.Add(int64(len(op.Data)))
		}
		return c.Propose(ctx, command)
	}
	controller.Observe = func(plan.Pass) { most = max(most, proposed.Swap(0)) }
	r := runner.New(env, controller)
	plantest.WithoutTicks(r)
	c.Drain([]*runner.Runner{r})
	return most
}

func TestPassIsLimitedByBytes(t *testing.T) {
	const owners, pods = 5, 45
	withoutProxies := func(c *config.Config) plan.Controller { return deployment.Controller(c, nil) }
	for name, test := range map[string]struct {
		controller func(*config.Config) plan.Controller
		owner      func(name string) plan.Object
	}{
		"ReplicaSets": {withoutProxies, func(name string) plan.Object { return largeReplicaSet(name, pods) }},
		"DaemonSets": {daemonset.Controller, func(name string) plan.Object {
			set := plantest.DaemonSet(name)
			set.Spec.Template.Annotations = ballast
			return set
		}},
		"Jobs": {job.Controller, func(name string) plan.Object {
			j := plantest.Job(name, plantest.JobSpec(pods, pods))
			j.Spec.Template.Annotations = ballast
			return j
		}},
		"claims of StatefulSets": {statefulset.Controller, func(name string) plan.Object {
			set, claim := plantest.StatefulSet(name, pods), plantest.Claim("data", "local", "1Gi")
			claim.Annotations = ballast
			set.Spec.PodManagementPolicy, set.Spec.VolumeClaimTemplates = appsv1.ParallelPodManagement, []corev1.PersistentVolumeClaim{*claim}
			return set
		}},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				for i := range pods {
					c.ReadyNodes(fmt.Sprint("n", i))
				}
				for i := range owners {
					plantest.Create(c, test.owner(fmt.Sprint("web", i)))
				}
				if got := largestPass(c, test.controller(&c.Config)); got > 7<<20 {
					t.Errorf("one pass has proposed %d MB, want at most 7", got>>20)
				}
				if got := c.Store.View().Count(res.Pods, "default"); got != owners*pods {
					t.Errorf("%d pods, want %d", got, owners*pods)
				}
			})
		})
	}
}

func TestPassWithoutKeysIsLimitedByBytes(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		const objects = 150
		planner := func(w *plan.World) (*plan.Plan, error) {
			p := &plan.Plan{}
			for i := range objects {
				m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("m", i)}, Data: ballast}
				if w.View.Get(plan.KeyOf(m)) == nil {
					w.PrepareForCreate(m)
					p.Add((&plan.Change{}).Create(m))
				}
			}
			return p, nil
		}
		if got := largestPass(c, plan.Controller{Name: "test", Affects: func(*plan.Impact) {}, Plan: planner}); got > 12<<20 {
			t.Errorf("one pass has proposed %d MB, want at most 12", got>>20)
		}
		if got := c.Store.View().Count(res.ConfigMaps, "default"); got != objects {
			t.Errorf("%d objects, want %d", got, objects)
		}
	})
}

// Keys that sort first use the budget of every pass, and never finish.
func TestDeferredKeysDoNotStarve(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		var large []fsm.Key
		for i := range 8 {
			large = append(large, plan.KeyOf(plantest.Create(c, largeReplicaSet(fmt.Sprint("large", i), 500))))
		}
		plantest.Create(c, plantest.ReplicaSet("small", 2))
		c.Config.MaxStateBytes = c.Store.View().Size() + 100<<10
		r := runner.New(c.Env(), deployment.Controller(&c.Config, nil))
		plantest.WithoutTicks(r)
		for range len(large) {
			for _, key := range large {
				r.Queue.Add(key)
			}
			if _, err := r.Reconcile(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(plan.MinWait)
		}
		if got := len(c.Pods("")); got != 2 {
			t.Errorf("%d pods, want the 2 of the small ReplicaSet", got)
		}
	})
}

// A Job counts a finished pod and creates the next one in one command.
func TestStorageQuotaStopsAJob(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Job("work", plantest.JobSpec(5, 1)))
		c.Settle(job.Plan)
		c.EndPod(c.Pods("")[0], 0)
		c.Config.MaxStateBytes = c.Store.View().Size()
		largestPass(c, job.Controller(&c.Config))
		if got := len(c.Pods("")); got != 1 {
			t.Errorf("%d pods in a full state, want 1", got)
		}
	})
}
