package deployment

import (
	"maps"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// rollbackTest has a Deployment of four replicas with a deadline of a minute.
type rollbackTest struct {
	*testing.T
	c      *plantest.Cluster
	d      *appsv1.Deployment
	broken map[string]bool // images whose pods do not run
}

func withRollback(d *appsv1.Deployment) {
	if d.Annotations == nil {
		d.Annotations = map[string]string{}
	}
	d.Annotations[wire.AnnotationAutoRollback] = "true"
}

// forEachStrategy runs a test with both strategies, and a history limit that keeps nothing.
func forEachStrategy(t *testing.T, prepare func(*appsv1.Deployment), test func(r *rollbackTest)) {
	for _, strategy := range []appsv1.DeploymentStrategyType{appsv1.RollingUpdateDeploymentStrategyType, appsv1.RecreateDeploymentStrategyType} {
		t.Run(string(strategy), func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := plantest.Deployment("web", 4)
				d.Spec.Strategy = appsv1.DeploymentStrategy{Type: strategy}
				d.Spec.ProgressDeadlineSeconds, d.Spec.RevisionHistoryLimit = ptr.To[int32](60), ptr.To[int32](0)
				prepare(d)
				r := &rollbackTest{T: t, c: c, d: plantest.Create(c, d), broken: map[string]bool{"bad": true, "worse": true}}
				r.run(30)
				test(r)
			})
		})
	}
}

// run lets seconds pass. Each pass is that of a new leader which loses its office after the first
// command. The same commands, sent again by the old one, must change nothing.
func (r *rollbackTest) run(seconds int) {
	for range seconds / 5 {
		for i := 0; r.step(); i++ {
			if i > 200 {
				r.Fatal("the controller does not settle")
			}
		}
		r.c.RunAll(func(pod *corev1.Pod) bool { return !r.broken[pod.Spec.Containers[0].Image] })
		r.c.StopTerminating()
		time.Sleep(5 * time.Second)
	}
}

func (r *rollbackTest) step() bool {
	p, err := plantest.Admitted(Plan, r.c.World())
	if err != nil {
		r.Fatal(err)
	}
	for _, cmd := range plantest.Commands(p) {
		if change := (&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}); len(cmd.Ops) > 0 && r.c.Apply(change) {
			if r.c.Apply(change) {
				r.Fatalf("a command was applied twice: %v", cmd.Ops[0].Key)
			}
			return true
		}
	}
	return false
}

func (r *rollbackTest) apply(edits ...func(*appsv1.Deployment)) {
	plantest.Edit(r.c, r.d, func(d *appsv1.Deployment) {
		for _, edit := range edits {
			edit(d)
		}
	})
}

// want checks the image in the spec, the image of all pods unless that is "", and the condition.
func (r *rollbackTest) want(spec, running, reason string, rollbacks int) {
	r.Helper()
	d := plantest.Read(r.c, r.d)
	if got := d.Spec.Template.Spec.Containers[0].Image; got != spec || progressReason(d) != reason || d.Status.ObservedGeneration != d.Generation {
		r.Fatalf("image %s, generation %d, status %+v; want %s and %s", got, d.Generation, d.Status, spec, reason)
	}
	pods := r.c.ActivePods("default")
	for _, pod := range pods {
		if n := int(*d.Spec.Replicas); running != "" && (!ofImage(running)(pod) || len(pods) != n || plantest.CountReady(pods) != n) {
			r.Fatalf("%d of %d pods are ready in %v, want %d of %s", plantest.CountReady(pods), len(pods), r.c.ReplicaSetSizes(), n, running)
		}
	}
	if running != "" && len(pods) == 0 {
		r.Fatal("no pod")
	}
	count := 0
	for _, e := range plantest.All[*corev1.Event](r.c, res.Events, "default") {
		if e.Reason == "RolledBack" {
			count += int(e.Count)
		}
	}
	if count != rollbacks {
		r.Fatalf("%d rollbacks, want %d: %v", count, rollbacks, r.c.Events("RolledBack"))
	}
}

func TestRollbackReturnsToTheLastGoodRevision(t *testing.T) {
	forEachStrategy(t, withRollback, func(r *rollbackTest) {
		r.apply(plantest.WithImage("v2"), func(d *appsv1.Deployment) { d.Annotations[changeCauseAnnotation] = "good" })
		r.run(50)
		r.apply(plantest.WithImage("bad"), func(d *appsv1.Deployment) { d.Annotations[changeCauseAnnotation] = "bad" })
		r.run(50)
		r.apply(plantest.WithImage("worse")) // it gets the whole deadline, and "bad" is not good
		r.run(50)
		r.want("worse", "", reasonSetUpdated, 0)
		applied := plantest.Read(r.c, r.d)
		r.run(200)
		r.want("worse", "v2", reasonTimedOut, 1)
		r.c.WantEvents("RolledBack", 1, "rolled back to revision 2")
		r.c.WantEvents("RolledBack", 1, "run: sheepctl postmortem replicaset/")
		if d := plantest.Read(r.c, r.d); !plan.SameBytes(&d.Spec, &applied.Spec) || !maps.Equal(d.Annotations, applied.Annotations) || d.Generation != applied.Generation {
			r.Errorf("the rollback has changed what the client applied: %v", d)
		}
		r.apply(plantest.WithImage("v2")) // rollout undo
		r.run(10)
		r.want("v2", "v2", reasonSetAvailable, 1)
	})
}

func TestRollbackDoesNotFightGitOps(t *testing.T) {
	forEachStrategy(t, withRollback, func(r *rollbackTest) {
		for range 30 {
			r.apply(plantest.WithImage("bad"))
			r.run(10)
		}
		r.want("bad", "v1", reasonTimedOut, 1)
		r.c.WantEvents("RolloutHeld", 1, "rollout restart")
		if d := plantest.Read(r.c, r.d); d.Status.UpdatedReplicas != 0 {
			r.Errorf("%d updated replicas", d.Status.UpdatedReplicas)
		}
		r.apply(plantest.WithReplicas(6))
		r.run(30)
		r.want("bad", "v1", reasonTimedOut, 1)
		r.apply(plantest.WithImage("worse"))
		r.run(120)
		r.want("worse", "v1", reasonTimedOut, 2)
		r.apply(func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{"restartedAt": "now"} }) // after its cause was removed
		clear(r.broken)
		r.run(60)
		r.want("worse", "worse", reasonSetAvailable, 2)
		if sizes := r.c.ReplicaSetSizes(); !maps.Equal(sizes, map[string]int32{"worse": 6}) {
			r.Errorf("beyond the history limit: %v", sizes)
		}
	})
}

func TestRollbackHappensOnce(t *testing.T) {
	forEachStrategy(t, withRollback, func(r *rollbackTest) {
		r.apply(plantest.WithImage("bad"))
		r.broken["v1"] = true
		r.run(400)
		r.want("bad", "", reasonTimedOut, 1)
		delete(r.broken, "v1")
		r.run(30)
		r.want("bad", "v1", reasonTimedOut, 1)
	})
}

func TestRollbackNeedsAGoodRevision(t *testing.T) {
	forEachStrategy(t, func(d *appsv1.Deployment) { withRollback(d); plantest.WithImage("bad")(d); plantest.WithReplicas(0)(d) }, func(r *rollbackTest) {
		r.apply(plantest.WithImage("worse"), plantest.WithReplicas(4)) // no pod has proved the first one
		r.run(120)
		r.want("worse", "", reasonTimedOut, 0)
		r.c.WantEvents("RollbackImpossible", 1, "no earlier good revision")
	})
}

func TestRollbackWaitsWhilePaused(t *testing.T) {
	pause := func(on bool) func(*appsv1.Deployment) { return func(d *appsv1.Deployment) { d.Spec.Paused = on } }
	forEachStrategy(t, withRollback, func(r *rollbackTest) {
		r.apply(plantest.WithImage("bad"))
		r.run(30)
		r.apply(pause(true))
		r.run(120)
		r.want("bad", "", reasonPaused, 0)
		r.apply(pause(false))
		for progressReason(plantest.Read(r.c, r.d)) != reasonTimedOut {
			if !r.step() {
				time.Sleep(time.Second)
			}
		}
		r.apply(pause(true))
		r.run(120)
		r.want("bad", "", reasonTimedOut, 0)
		r.c.WantEvents("RollbackPaused", 1, "resumed")
		r.apply(pause(false))
		r.run(40)
		r.want("bad", "v1", reasonTimedOut, 1)
	})
}

func TestRollbackIsOptIn(t *testing.T) {
	forEachStrategy(t, func(*appsv1.Deployment) {}, func(r *rollbackTest) {
		r.apply(plantest.WithImage("bad"), withRollback) // in one apply
		r.run(120)
		r.want("bad", "v1", reasonTimedOut, 1)
		r.apply(plantest.WithImage("worse"), func(d *appsv1.Deployment) { d.Annotations[wire.AnnotationAutoRollback] = "false" })
		r.run(120)
		r.want("worse", "", reasonTimedOut, 1)
		for _, set := range plantest.All[*appsv1.ReplicaSet](r.c, res.ReplicaSets, "default") {
			if isLastGood(set) {
				r.Errorf("%s keeps a mark that would go stale", set.Name)
			}
		}
	})
}

// guarded runs a Deployment with automatic rollback on three nodes, and gives it the image v2.
func guarded(c *plantest.Cluster, d *appsv1.Deployment) {
	withRollback(d)
	d.Spec.ProgressDeadlineSeconds = ptr.To[int32](60)
	plantest.Edit(c, spreadOut(c, d), plantest.WithImage("v2"))
	c.Settle(Plan)
	c.SettleNew(scheduling.NewPlanner)
	c.Settle(Plan)
}

func TestRollbackDoesNotBlameTheTemplateForAnOutage(t *testing.T) {
	for cause, outage := range map[string]func(c *plantest.Cluster, node string){
		"has just returned": func(c *plantest.Cluster, node string) {
			c.Judge(node, wire.Unreachable)
			time.Sleep(90 * time.Second)
			c.Settle(Plan)
			c.Judge(node, wire.Reachable)
		},
		"just elected a leader": func(c *plantest.Cluster, _ string) {
			time.Sleep(time.Hour)
			c.Start = time.Now()
		},
	} {
		for _, want := range []string{"v1", "v2"} {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				guarded(c, plantest.Deployment("web", 1))
				pods := c.Pods("")
				outage(c, pods[slices.IndexFunc(pods, ofImage("v2"))].Spec.NodeName)
				c.Settle(Plan)
				c.WantEvents("RollbackDelayed", 1, cause)
				if want == "v1" { // the template is bad after all
					time.Sleep(maxRecoveryTime)
					c.Settle(Plan)
				}
				work(c)
				if pods := c.Pods(""); len(pods) != 1 || !ofImage(want)(pods[0]) {
					t.Errorf("%s: the sizes are %v, want one pod of %s", cause, c.ReplicaSetSizes(), want)
				}
			})
		}
	}
}

func TestRollbackSparesARevisionWithMinimumAvailability(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		guarded(c, plantest.Deployment("web", 4))
		left := 3
		for range 5 {
			c.RunAll(func(*corev1.Pod) bool { left--; return left >= 0 })
			c.Settle(Plan)
			time.Sleep(50 * time.Second)
		}
		c.WantEvents("RollbackDelayed", 1, "minimum availability")
		if sizes := c.ReplicaSetSizes(); !maps.Equal(sizes, map[string]int32{"v1": 0, "v2": 4}) {
			t.Errorf("the sizes are %v, want 4 of v2", sizes)
		}
	})
}

func TestDrainSurgesAfterARollback(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 1)
		guarded(c, d)
		time.Sleep(90 * time.Second)
		c.Settle(Plan)
		work(c)
		c.WantEvents("RolledBack", 1, "revision 1")
		pod := c.Pods("")[0]
		cordon(c, true, pod.Spec.NodeName)
		beginMove(c, pod, resource.MoveDrain)
		work(c)
		wantCounts(c, d, 2, 2)
	})
}
