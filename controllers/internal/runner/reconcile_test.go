package runner_test

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

// withIdleSets has that many ReplicaSets, and a new runner of replication.
func withIdleSets(t *testing.T, sets int, test func(c *plantest.Cluster, r *runner.Runner, reconcile func() runner.Result)) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		for i := range sets {
			set := plantest.ReplicaSet(fmt.Sprint("idle-", i), 0)
			c.World().PrepareForCreate(set)
			set.Status.ObservedGeneration, set.Status.TerminatingReplicas = set.Generation, new(int32(0))
			c.MustApply((&plan.Change{}).Create(set))
		}
		r := runner.New(c.Env(), deployment.Controller(&c.Config, nil))
		test(c, r, func() runner.Result {
			out, err := r.Reconcile(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return out
		})
	})
}

func TestNewLeaderActsBeforeItsSweepEnds(t *testing.T) {
	withIdleSets(t, 2*runner.LargeState, func(c *plantest.Cluster, _ *runner.Runner, reconcile func() runner.Result) {
		for n, name := range []string{"z-before-the-term", "z-in-the-term"} {
			plantest.Create(c, plantest.ReplicaSet(name, 1))
			if out := reconcile(); !out.Incomplete || len(c.Pods("")) != n+1 {
				t.Errorf("%s: %d pods; the sweep still runs: %v", name, len(c.Pods("")), out.Incomplete)
			}
		}
		reconcile() // the status
		reconcile()
		early := c.CountReads(func() { reconcile() })
		time.Sleep(runner.FirstSweepDelay)
		if later := c.CountReads(func() { reconcile() }); early > 0 || later < runner.SliceReads {
			t.Errorf("the sweep reads %d objects during the failover, and %d after it", early, later)
		}
	})
}

func TestMissedChangesDoNotWaitForTheSweep(t *testing.T) {
	withIdleSets(t, 2*runner.LargeState, func(c *plantest.Cluster, r *runner.Runner, reconcile func() runner.Result) {
		plantest.Create(c, plantest.ReplicaSet("y", 1))
		c.Drain([]*runner.Runner{r})
		plantest.Remove(c, c.Pods("")[0])
		plantest.Create(c, plantest.ReplicaSet("z", 1))
		plantest.Edit(c, plantest.ReplicaSet("idle-999", 0), func(s *appsv1.ReplicaSet) { s.Spec.Replicas = new(int32(1)) })
		if err := c.Store.Restore(plantest.SnapshotOf(t, c.Store)); err != nil {
			c.T.Fatal(err)
		}
		if out := reconcile(); !out.Incomplete || len(c.Pods("")) != 3 {
			c.T.Errorf("%d pods, want 3; a full sweep runs: %v", len(c.Pods("")), out.Incomplete)
		}
	})
}

func TestTicksFindWhatNoKickTold(t *testing.T) {
	withIdleSets(t, 2*runner.TickReads, func(c *plantest.Cluster, r *runner.Runner, reconcile func() runner.Result) {
		c.Drain([]*runner.Runner{r})
		r.Affects = func(*plan.Impact) {}
		plantest.Create(c, plantest.ReplicaSet("z", 1))
		for tick := 0; len(c.Pods("")) == 0; tick++ {
			time.Sleep(r.Period)
			reads := c.CountReads(func() {
				for reconcile(); r.Sweeping(); {
					reconcile()
				}
			})
			if reads > runner.TickReads+runner.SliceKeys || tick == 3 {
				c.T.Fatalf("tick %d has read %d objects", tick, reads)
			}
		}
	})
}
