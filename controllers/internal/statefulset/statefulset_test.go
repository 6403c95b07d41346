package statefulset

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/persistentvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// names is what the set's pods are, in order: "db-0:v1 db-1:v1".
func names(c *plantest.Cluster) string {
	var names []string
	for _, pod := range c.Pods("default") {
		names = append(names, pod.Name+":"+pod.Spec.Containers[0].Image)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func wantNames(c *plantest.Cluster, when, want string) {
	c.T.Helper()
	if got := names(c); got != want {
		c.T.Fatalf("%s: %q, want %q", when, got, want)
	}
}

func TestStatefulSets(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *plantest.Cluster, *appsv1.StatefulSet){
		"sts-ordered-scaling-halts": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			c.SetReady("db-1", corev1.ConditionFalse)
			plantest.Edit(c, set, plantest.WithSetReplicas(4))
			c.Settle(Plan)
			wantNames(c, "one is not ready", "db-0:v1 db-1:v1 db-2:v1")
			c.SetReady("db-1", corev1.ConditionTrue)
			c.Settle(Plan)
			wantNames(c, "all are ready", "db-0:v1 db-1:v1 db-2:v1 db-3:v1")
			c.Work(Plan, scheduling.NewPlanner)
			for _, pod := range []string{"db-0", "db-1", "db-2", "db-3"} {
				c.SetReady(pod, corev1.ConditionFalse)
			}
			plantest.Edit(c, set, plantest.WithSetReplicas(0))
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 4 {
				t.Fatalf("%d pods stay while none is ready", n)
			}
			for _, pod := range []string{"db-0", "db-1", "db-2", "db-3"} {
				c.SetReady(pod, corev1.ConditionTrue)
			}
			for _, rest := range []string{"db-0:v1 db-1:v1 db-2:v1", "db-0:v1 db-1:v1", "db-0:v1", ""} {
				c.Settle(Plan)
				c.StopTerminating()
				wantNames(c, "the highest one goes first", rest)
			}
		},
		"sts-burst-parallel": func(_ *testing.T, c *plantest.Cluster, _ *appsv1.StatefulSet) {
			many := plantest.StatefulSet("many", 3)
			many.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
			many.Spec.Ordinals = &appsv1.StatefulSetOrdinals{Start: 5}
			many = plantest.Create(c, many)
			c.Settle(Plan)
			wantNames(c, "nobody waits", "db-0:v1 db-1:v1 db-2:v1 many-5:v1 many-6:v1 many-7:v1")
			plantest.Edit(c, many, plantest.WithSetReplicas(1))
			c.Settle(Plan)
			c.StopTerminating()
			wantNames(c, "nobody waits", "db-0:v1 db-1:v1 db-2:v1 many-5:v1")
		},
		"sts-recreate-evicted": func(t *testing.T, c *plantest.Cluster, _ *appsv1.StatefulSet) {
			old := plantest.Read(c, plantest.Pod("db-1", nil))
			plantest.Edit(c, old, func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed })
			time.Sleep(time.Second)
			c.Work(Plan, scheduling.NewPlanner)
			if now := plantest.Read(c, old); now.UID == old.UID || !podutil.Ready(now) {
				t.Errorf("the failed pod is still there: %+v", now.Status)
			}
		},
		"sts-rolling-update-and-rollback": func(t *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			c.CheckPodBounds(t, 2, 3)
			first := plantest.Read(c, set).Status.CurrentRevision
			plantest.Edit(c, set, plantest.WithSetImage("v2"))
			c.Settle(Plan)
			if s := plantest.Read(c, set).Status; s.CurrentRevision != first || s.UpdateRevision == first || s.CurrentReplicas != 2 {
				t.Errorf("status during the rollout %+v", s)
			}
			if pod := plantest.Read(c, plantest.Pod("db-2", nil)); pod.DeletionTimestamp == nil {
				t.Error("the highest ordinal is not the first")
			}
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "rolled", "db-0:v2 db-1:v2 db-2:v2")
			if s := plantest.Read(c, set).Status; s.CurrentRevision != s.UpdateRevision || s.UpdatedReplicas != 3 {
				t.Errorf("status after the rollout %+v", s)
			}
			plantest.Edit(c, set, plantest.WithSetImage("v1"))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "rolled back", "db-0:v1 db-1:v1 db-2:v1")
			if s := plantest.Read(c, set).Status; s.CurrentRevision != first || c.Revision(3).Name != first {
				t.Errorf("the old revision did not come back: %+v", s)
			}
		},
		"a rollout that does not work can be taken back": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Edit(c, set, plantest.WithSetImage("bad"))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "it stops at the first pod", "db-0:v1 db-1:v1 db-2:bad")
			plantest.Edit(c, set, plantest.WithSetImage("v1"))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "taken back", "db-0:v1 db-1:v1 db-2:v1")
		},
		"sts-partition-canary": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			partition := func(n int32) func(*appsv1.StatefulSet) {
				return func(s *appsv1.StatefulSet) { s.Spec.UpdateStrategy.RollingUpdate.Partition = &n }
			}
			plantest.Edit(c, set, func(s *appsv1.StatefulSet) { partition(2)(s); plantest.WithSetImage("v2")(s) })
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "a canary", "db-0:v1 db-1:v1 db-2:v2")
			plantest.Remove(c, plantest.Pod("db-0", nil))
			plantest.Remove(c, plantest.Pod("db-2", nil))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "pods come back as they were", "db-0:v1 db-1:v1 db-2:v2")
			plantest.Edit(c, set, partition(1))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "one more", "db-0:v1 db-1:v2 db-2:v2")
			plantest.Edit(c, set, partition(0))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "all", "db-0:v2 db-1:v2 db-2:v2")
		},
		"maxUnavailable": func(t *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy.RollingUpdate.MaxUnavailable = ptr.To(intstr.FromInt32(2))
				plantest.WithSetImage("v2")(s)
			})
			c.CheckPodBounds(t, 1, 3)
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 1 {
				t.Errorf("%d pods stay, two may go", n)
			}
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "rolled", "db-0:v2 db-1:v2 db-2:v2")
		},
		"OnDelete": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}
				plantest.WithSetImage("v2")(s)
			})
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "nobody deletes", "db-0:v1 db-1:v1 db-2:v1")
			plantest.Remove(c, plantest.Pod("db-0", nil))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "one was deleted", "db-0:v2 db-1:v1 db-2:v1")
		},
		"minReadySeconds": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Edit(c, set, func(s *appsv1.StatefulSet) { s.Spec.MinReadySeconds = 10; plantest.WithSetReplicas(5)(s) })
			c.Work(Plan, scheduling.NewPlanner)
			time.Sleep(10 * time.Second)
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "the next one waits", "db-0:v1 db-1:v1 db-2:v1 db-3:v1")
			time.Sleep(10 * time.Second)
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "it has waited", "db-0:v1 db-1:v1 db-2:v1 db-3:v1 db-4:v1")
		},
		"identity": func(t *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			pod := plantest.Read(c, plantest.Pod("db-2", nil))
			if l := pod.Labels; l[appsv1.PodIndexLabel] != "2" || l[appsv1.StatefulSetPodNameLabel] != "db-2" ||
				l[podcontrol.RevisionLabel] != plantest.Read(c, set).Status.CurrentRevision || pod.Spec.Hostname != "db-2" || pod.Spec.Subdomain != "db" {
				t.Errorf("labels %v, host %s.%s", l, pod.Spec.Hostname, pod.Spec.Subdomain)
			}
		},
		"a revision that a client has written": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Edit(c, c.Revision(1), func(r *appsv1.ControllerRevision) {
				r.Data.Raw = bytes.Replace(r.Data.Raw, []byte(`"name":"main"`), []byte(`"name":"../main"`), 1)
			})
			plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy.RollingUpdate.Partition = ptr.To[int32](3)
				plantest.WithSetImage("v2")(s)
			})
			c.Work(Plan, scheduling.NewPlanner)
			plantest.Remove(c, plantest.Pod("db-0", nil))
			c.StopTerminating()
			c.PlanWithProblems(Plan)
			wantNames(c, "its template is refused", "db-1:v1 db-2:v1")
			c.WantEvents("FailedCreate", 1, "spec.containers[0].name: Invalid value")
		},
		"a revision that none can follow": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Edit(c, c.Revision(1), func(r *appsv1.ControllerRevision) { r.Revision = math.MaxInt64 })
			plantest.Edit(c, set, plantest.WithSetImage("v2"))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "rolled", "db-0:v2 db-1:v2 db-2:v2")
		},
		"a name that is taken": func(_ *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			plantest.Create(c, plantest.Pod("db-3", map[string]string{"app": "other"}))
			plantest.Edit(c, set, plantest.WithSetReplicas(4))
			c.PlanWithProblems(Plan)
			c.WantEvents("FailedCreate", 1, `pods "db-3" already exists and has a different owner`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1", "w2")
				set := plantest.Create(c, plantest.StatefulSet("db", 3))
				for _, want := range []string{"db-0:v1", "db-0:v1 db-1:v1", "db-0:v1 db-1:v1 db-2:v1"} {
					c.Settle(Plan)
					wantNames(c, "one after the other", want)
					c.RunAll(plantest.AnyPod)
				}
				c.Work(Plan, scheduling.NewPlanner)
				test(t, c, set)
			})
		})
	}
}

// Where pods do not wait for each other at the start, a rollout still takes no more of them than
// it may, whatever they are like when it comes.
func TestRolloutOfParallelSet(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *plantest.Cluster, *appsv1.StatefulSet){
		"pods that were not ready for long": func(t *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			c.CheckPodBounds(t, 2, 3)
			plantest.Edit(c, set, plantest.WithSetImage("v2"))
			c.Work(Plan, scheduling.NewPlanner)
			wantNames(c, "nobody was ready for long enough", "db-0:v1 db-1:v1 db-2:v1")
		},
		"pods that miss the one that is replaced": func(t *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			time.Sleep(10 * time.Second)
			plantest.Edit(c, set, plantest.WithSetImage("v2"))
			c.Settle(Plan)
			c.SetReady("db-0", corev1.ConditionFalse)
			c.SetReady("db-1", corev1.ConditionFalse)
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 2 {
				t.Errorf("while one goes, %d of the others stay", n)
			}
			c.StopTerminating()
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 3 {
				t.Errorf("while one starts, there are %d", n)
			}
		},
		"pods that never were ready": func(t *testing.T, c *plantest.Cluster, set *appsv1.StatefulSet) {
			for _, pod := range []string{"db-0", "db-1", "db-2"} {
				c.SetReady(pod, corev1.ConditionFalse)
			}
			plantest.Edit(c, set, plantest.WithSetImage("v2"))
			time.Sleep(startTimeout)
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 0 {
				t.Errorf("%d pods stay, which may need each other's new version to become ready", n)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1", "w2")
				set := plantest.StatefulSet("db", 3)
				set.Spec.PodManagementPolicy, set.Spec.MinReadySeconds = appsv1.ParallelPodManagement, 10
				set = plantest.Create(c, set)
				c.Work(Plan, scheduling.NewPlanner)
				test(t, c, set)
				for range 4 {
					c.Work(Plan, scheduling.NewPlanner)
					time.Sleep(10 * time.Second)
				}
				wantNames(c, "in the end", "db-0:v2 db-1:v2 db-2:v2")
			})
		})
	}
}

// TestStatefulPodOfALostNode: nobody knows whether it still runs, so there is no other one.
func TestStatefulPodOfALostNode(t *testing.T) {
	lost := func(t *testing.T, then func(*plantest.Cluster, *corev1.Pod)) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			c.ReadyNodes("w1", "w2")
			plantest.Create(c, plantest.StatefulSet("db", 1))
			c.Work(Plan, scheduling.NewPlanner)
			old := plantest.Read(c, plantest.Pod("db-0", nil))
			other := map[string]string{"w1": "w2", "w2": "w1"}[old.Spec.NodeName]
			for range 60 {
				time.Sleep(10 * time.Second)
				c.Heartbeat(other)
				c.Settle(nodelifecycle.Plan)
				c.Settle(garbage.Plan)
				c.Settle(Plan)
			}
			if now := plantest.Read(c, old); now.UID != old.UID || now.DeletionTimestamp == nil {
				t.Fatalf("after the eviction there is %s, deleted at %v", now.UID, now.DeletionTimestamp)
			}
			then(c, plantest.Read(c, old))
			c.Heartbeat(other)
			c.Work(Plan, scheduling.NewPlanner)
			if now := plantest.Read(c, old); now.UID == old.UID || now.Spec.NodeName != other {
				t.Errorf("it is not replaced: %s on %q", now.UID, now.Spec.NodeName)
			}
		})
	}
	t.Run("the node is removed", func(t *testing.T) {
		lost(t, func(c *plantest.Cluster, pod *corev1.Pod) {
			plantest.Remove(c, plantest.Node(pod.Spec.NodeName))
			c.Settle(nodelifecycle.Plan)
		})
	})
	t.Run("the pod is deleted by force", func(t *testing.T) {
		lost(t, func(c *plantest.Cluster, pod *corev1.Pod) { c.MustApply((&plan.Change{}).Remove(pod)) })
	})
}

func TestClaimsOfStatefulSets(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1")
		set := plantest.StatefulSet("db", 2)
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
		set = plantest.Create(c, set)
		owners := func(pod string) string {
			claim := plantest.Pod("data-"+pod, nil).ObjectMeta
			var kinds []string
			for _, ref := range plantest.Read(c, &corev1.PersistentVolumeClaim{ObjectMeta: claim}).OwnerReferences {
				kinds = append(kinds, ref.Kind)
			}
			return strings.Join(kinds, " ")
		}
		want := func(when, pod, kinds string) {
			t.Helper()
			if got := owners(pod); got != kinds {
				t.Errorf("%s: the claim of %s goes with %q, want %q", when, pod, got, kinds)
			}
		}
		run := func() { // claims are not bound here, so the scheduler is left out
			for range 5 {
				c.Settle(Plan)
				c.RunAll(plantest.AnyPod)
			}
		}
		run()
		if v := plantest.Read(c, plantest.Pod("db-1", nil)).Spec.Volumes; len(v) != 1 || v[0].PersistentVolumeClaim.ClaimName != "data-db-1" {
			t.Errorf("volumes %+v", v)
		}
		want("by default", "db-1", "")
		plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
			s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
				WhenDeleted: appsv1.DeletePersistentVolumeClaimRetentionPolicyType, WhenScaled: appsv1.DeletePersistentVolumeClaimRetentionPolicyType}
		})
		run()
		want("whenDeleted", "db-1", "StatefulSet")
		plantest.Edit(c, set, plantest.WithSetReplicas(1))
		c.Settle(Plan)
		want("whenScaled", "db-1", "Pod")
		want("whenScaled", "db-0", "StatefulSet")
		c.StopTerminating()
		plantest.Edit(c, set, plantest.WithSetReplicas(2))
		run()
		want("wanted again before it was deleted", "db-1", "Pod")
		if c.Exists(plantest.Pod("db-1", nil)) {
			t.Error("the new pod got data that it was told to lose")
		}
		c.Settle(garbage.Plan)
		c.Settle(persistentvolume.Plan)
		run()
		want("after that", "db-1", "StatefulSet")
	})
}

func TestOrderedSetLeavesABrokenTemplate(t *testing.T) {
	for _, test := range []struct {
		name      string
		created   bool // all pods were ready once
		broken    []string
		restarts  int32
		partition int32
		stay      int // after the first step
		want      string
	}{
		{name: "the first pod never starts", want: "db-0:v2 db-1:v2 db-2:v2"},
		{name: "all crash later", created: true, broken: []string{"db-0", "db-1", "db-2"}, restarts: 3, stay: 2, want: "db-0:v2 db-1:v2 db-2:v2"},
		{name: "the pod that is next in turn works", created: true, broken: []string{"db-0"}, stay: 3},
		{name: "all wait for something else", created: true, broken: []string{"db-0", "db-1", "db-2"}, stay: 3},
		{name: "a pod between them works", created: true, broken: []string{"db-0", "db-2"}, restarts: 3, stay: 3},
		{name: "below the partition", partition: 1, stay: 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1")
				set := plantest.StatefulSet("db", 3)
				set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: &test.partition}
				set = plantest.Create(c, set)
				c.Settle(Plan)
				if test.created {
					c.Work(Plan, scheduling.NewPlanner)
				}
				for _, pod := range test.broken {
					c.SetReady(pod, corev1.ConditionFalse)
					plantest.Edit(c, plantest.Pod(pod, nil), func(pod *corev1.Pod) {
						pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: pod.Spec.Containers[0].Name, RestartCount: test.restarts}}
					})
				}
				plantest.Edit(c, set, plantest.WithSetImage("v2"))
				c.Settle(Plan)
				old := slices.DeleteFunc(c.ActivePods("default"), func(pod *corev1.Pod) bool { return pod.Spec.Containers[0].Image != "v1" })
				if len(old) != test.stay {
					t.Fatalf("%d old pods stay, want %d", len(old), test.stay)
				}
				if test.want != "" {
					for range 3 {
						c.StopTerminating()
						c.Settle(Plan)
					}
					c.Work(Plan, scheduling.NewPlanner)
					wantNames(c, "in the end", test.want)
				}
			})
		})
	}
}
