package controllers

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
)

func testStatefulSet(name string, replicas int32) *appsv1.StatefulSet {
	return &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: appsv1.StatefulSetSpec{
		Replicas: &replicas, ServiceName: name, Template: testTemplate(name, "v1"),
		Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}}}
}

// names is what the set's pods are, in order: "db-0:v1 db-1:v1".
func (c *testCluster) names() string {
	var names []string
	for _, pod := range c.pods("default") {
		names = append(names, pod.Name+":"+pod.Spec.Containers[0].Image)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (c *testCluster) wantNames(when, want string) {
	c.t.Helper()
	if got := c.names(); got != want {
		c.t.Fatalf("%s: %q, want %q", when, got, want)
	}
}

// setReady reports a pod as ready, or as not ready.
func (c *testCluster) setReady(name string, status corev1.ConditionStatus) {
	c.t.Helper()
	edit(c, testPod(name, nil), func(p *corev1.Pod) {
		setPodCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: status}, metav1.NewTime(time.Now()))
	})
}

func scaleTo(n int32) func(*appsv1.StatefulSet) {
	return func(s *appsv1.StatefulSet) { s.Spec.Replicas = &n }
}

func version(image string) func(*appsv1.StatefulSet) {
	return func(s *appsv1.StatefulSet) { s.Spec.Template.Spec.Containers[0].Image = image }
}

func TestStatefulSets(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *testCluster, *appsv1.StatefulSet){
		"sts-ordered-scaling-halts": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			c.setReady("db-1", corev1.ConditionFalse)
			edit(c, set, scaleTo(4))
			c.settle(planStatefulSets)
			c.wantNames("one is not ready", "db-0:v1 db-1:v1 db-2:v1")
			c.setReady("db-1", corev1.ConditionTrue)
			c.settle(planStatefulSets)
			c.wantNames("all are ready", "db-0:v1 db-1:v1 db-2:v1 db-3:v1")
			c.work(planStatefulSets, newSchedulingPlanner)
			for _, pod := range []string{"db-0", "db-1", "db-2", "db-3"} {
				c.setReady(pod, corev1.ConditionFalse)
			}
			edit(c, set, scaleTo(0))
			c.settle(planStatefulSets)
			if n := len(c.activePods("default")); n != 4 {
				t.Fatalf("%d pods stay while none is ready", n)
			}
			for _, pod := range []string{"db-0", "db-1", "db-2", "db-3"} {
				c.setReady(pod, corev1.ConditionTrue)
			}
			for _, rest := range []string{"db-0:v1 db-1:v1 db-2:v1", "db-0:v1 db-1:v1", "db-0:v1", ""} {
				c.settle(planStatefulSets)
				c.stopTerminating()
				c.wantNames("the highest one goes first", rest)
			}
		},
		"sts-burst-parallel": func(_ *testing.T, c *testCluster, _ *appsv1.StatefulSet) {
			many := testStatefulSet("many", 3)
			many.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
			many.Spec.Ordinals = &appsv1.StatefulSetOrdinals{Start: 5}
			many = create(c, many)
			c.settle(planStatefulSets)
			c.wantNames("nobody waits", "db-0:v1 db-1:v1 db-2:v1 many-5:v1 many-6:v1 many-7:v1")
			edit(c, many, scaleTo(1))
			c.settle(planStatefulSets)
			c.stopTerminating()
			c.wantNames("nobody waits", "db-0:v1 db-1:v1 db-2:v1 many-5:v1")
		},
		"sts-recreate-evicted": func(t *testing.T, c *testCluster, _ *appsv1.StatefulSet) {
			old := read(c, testPod("db-1", nil))
			edit(c, old, func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed })
			time.Sleep(time.Second)
			c.work(planStatefulSets, newSchedulingPlanner)
			if now := read(c, old); now.UID == old.UID || !ready(now) {
				t.Errorf("the failed pod is still there: %+v", now.Status)
			}
		},
		"sts-rolling-update-and-rollback": func(t *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			c.bound(t, 2, 3)
			first := read(c, set).Status.CurrentRevision
			edit(c, set, version("v2"))
			c.settle(planStatefulSets)
			if s := read(c, set).Status; s.CurrentRevision != first || s.UpdateRevision == first || s.CurrentReplicas != 2 {
				t.Errorf("status during the rollout %+v", s)
			}
			if pod := read(c, testPod("db-2", nil)); pod.DeletionTimestamp == nil {
				t.Error("the highest ordinal is not the first")
			}
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("rolled", "db-0:v2 db-1:v2 db-2:v2")
			if s := read(c, set).Status; s.CurrentRevision != s.UpdateRevision || s.UpdatedReplicas != 3 {
				t.Errorf("status after the rollout %+v", s)
			}
			edit(c, set, version("v1"))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("rolled back", "db-0:v1 db-1:v1 db-2:v1")
			if s := read(c, set).Status; s.CurrentRevision != first || c.revision(3).Name != first {
				t.Errorf("the old revision did not come back: %+v", s)
			}
		},
		"a rollout that does not work can be taken back": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			edit(c, set, version("bad"))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("it stops at the first pod", "db-0:v1 db-1:v1 db-2:bad")
			edit(c, set, version("v1"))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("taken back", "db-0:v1 db-1:v1 db-2:v1")
		},
		"sts-partition-canary": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			partition := func(n int32) func(*appsv1.StatefulSet) {
				return func(s *appsv1.StatefulSet) { s.Spec.UpdateStrategy.RollingUpdate.Partition = &n }
			}
			edit(c, set, func(s *appsv1.StatefulSet) { partition(2)(s); version("v2")(s) })
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("a canary", "db-0:v1 db-1:v1 db-2:v2")
			remove(c, testPod("db-0", nil))
			remove(c, testPod("db-2", nil))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("pods come back as they were", "db-0:v1 db-1:v1 db-2:v2")
			edit(c, set, partition(1))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("one more", "db-0:v1 db-1:v2 db-2:v2")
			edit(c, set, partition(0))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("all", "db-0:v2 db-1:v2 db-2:v2")
		},
		"maxUnavailable": func(t *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			edit(c, set, func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy.RollingUpdate.MaxUnavailable = ptr.To(intstr.FromInt32(2))
				version("v2")(s)
			})
			c.bound(t, 1, 3)
			c.settle(planStatefulSets)
			if n := len(c.activePods("default")); n != 1 {
				t.Errorf("%d pods stay, two may go", n)
			}
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("rolled", "db-0:v2 db-1:v2 db-2:v2")
		},
		"OnDelete": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			edit(c, set, func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}
				version("v2")(s)
			})
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("nobody deletes", "db-0:v1 db-1:v1 db-2:v1")
			remove(c, testPod("db-0", nil))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("one was deleted", "db-0:v2 db-1:v1 db-2:v1")
		},
		"minReadySeconds": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			edit(c, set, func(s *appsv1.StatefulSet) { s.Spec.MinReadySeconds = 10; scaleTo(5)(s) })
			c.work(planStatefulSets, newSchedulingPlanner)
			time.Sleep(10 * time.Second)
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("the next one waits", "db-0:v1 db-1:v1 db-2:v1 db-3:v1")
			time.Sleep(10 * time.Second)
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("it has waited", "db-0:v1 db-1:v1 db-2:v1 db-3:v1 db-4:v1")
		},
		"identity": func(t *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			pod := read(c, testPod("db-2", nil))
			if l := pod.Labels; l[appsv1.PodIndexLabel] != "2" || l[appsv1.StatefulSetPodNameLabel] != "db-2" ||
				l[revisionLabel] != read(c, set).Status.CurrentRevision || pod.Spec.Hostname != "db-2" || pod.Spec.Subdomain != "db" {
				t.Errorf("labels %v, host %s.%s", l, pod.Spec.Hostname, pod.Spec.Subdomain)
			}
		},
		"a revision that a client has written": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			edit(c, c.revision(1), func(r *appsv1.ControllerRevision) {
				r.Data.Raw = bytes.Replace(r.Data.Raw, []byte(`"name":"main"`), []byte(`"name":"../main"`), 1)
			})
			edit(c, set, func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy.RollingUpdate.Partition = ptr.To[int32](3)
				version("v2")(s)
			})
			c.work(planStatefulSets, newSchedulingPlanner)
			remove(c, testPod("db-0", nil))
			c.stopTerminating()
			c.planWithProblems(planStatefulSets)
			c.wantNames("its template is refused", "db-1:v1 db-2:v1")
			c.tells("FailedCreate", 1, "spec.containers[0].name: Invalid value")
		},
		"a revision that none can follow": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			edit(c, c.revision(1), func(r *appsv1.ControllerRevision) { r.Revision = math.MaxInt64 })
			edit(c, set, version("v2"))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("rolled", "db-0:v2 db-1:v2 db-2:v2")
		},
		"a name that is taken": func(_ *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			create(c, testPod("db-3", map[string]string{"app": "other"}))
			edit(c, set, scaleTo(4))
			c.planWithProblems(planStatefulSets)
			c.tells("FailedCreate", 1, `pods "db-3" already exists and has a different owner`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				c.healthy("w1", "w2")
				set := create(c, testStatefulSet("db", 3))
				for _, want := range []string{"db-0:v1", "db-0:v1 db-1:v1", "db-0:v1 db-1:v1 db-2:v1"} {
					c.settle(planStatefulSets)
					c.wantNames("one after the other", want)
					c.runAll(anyPod)
				}
				c.work(planStatefulSets, newSchedulingPlanner)
				test(t, c, set)
			})
		})
	}
}

// Where pods do not wait for each other at the start, a rollout still takes no more of them than
// it may, whatever they are like when it comes.
func TestRolloutOfParallelSet(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *testCluster, *appsv1.StatefulSet){
		"pods that were not ready for long": func(t *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			c.bound(t, 2, 3)
			edit(c, set, version("v2"))
			c.work(planStatefulSets, newSchedulingPlanner)
			c.wantNames("nobody was ready for long enough", "db-0:v1 db-1:v1 db-2:v1")
		},
		"pods that miss the one that is replaced": func(t *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			time.Sleep(10 * time.Second)
			edit(c, set, version("v2"))
			c.settle(planStatefulSets)
			c.setReady("db-0", corev1.ConditionFalse)
			c.setReady("db-1", corev1.ConditionFalse)
			c.settle(planStatefulSets)
			if n := len(c.activePods("default")); n != 2 {
				t.Errorf("while one goes, %d of the others stay", n)
			}
			c.stopTerminating()
			c.settle(planStatefulSets)
			if n := len(c.activePods("default")); n != 3 {
				t.Errorf("while one starts, there are %d", n)
			}
		},
		"pods that never were ready": func(t *testing.T, c *testCluster, set *appsv1.StatefulSet) {
			for _, pod := range []string{"db-0", "db-1", "db-2"} {
				c.setReady(pod, corev1.ConditionFalse)
			}
			edit(c, set, version("v2"))
			c.settle(planStatefulSets)
			if n := len(c.activePods("default")); n != 0 {
				t.Errorf("%d pods stay, which may need each other's new version to become ready", n)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				c.healthy("w1", "w2")
				set := testStatefulSet("db", 3)
				set.Spec.PodManagementPolicy, set.Spec.MinReadySeconds = appsv1.ParallelPodManagement, 10
				set = create(c, set)
				c.work(planStatefulSets, newSchedulingPlanner)
				test(t, c, set)
				for range 4 {
					c.work(planStatefulSets, newSchedulingPlanner)
					time.Sleep(10 * time.Second)
				}
				c.wantNames("in the end", "db-0:v2 db-1:v2 db-2:v2")
			})
		})
	}
}

// TestStatefulPodOfALostNode: nobody knows whether it still runs, so there is no other one.
func TestStatefulPodOfALostNode(t *testing.T) {
	lost := func(t *testing.T, then func(*testCluster, *corev1.Pod)) {
		bubble(t, func(t *testing.T, c *testCluster) {
			c.healthy("w1", "w2")
			create(c, testStatefulSet("db", 1))
			c.work(planStatefulSets, newSchedulingPlanner)
			old := read(c, testPod("db-0", nil))
			other := map[string]string{"w1": "w2", "w2": "w1"}[old.Spec.NodeName]
			for range 60 {
				time.Sleep(10 * time.Second)
				c.hear(other)
				c.settle(planNodes)
				c.settle(planGarbage)
				c.settle(planStatefulSets)
			}
			if now := read(c, old); now.UID != old.UID || now.DeletionTimestamp == nil {
				t.Fatalf("after the eviction there is %s, deleted at %v", now.UID, now.DeletionTimestamp)
			}
			then(c, read(c, old))
			c.hear(other)
			c.work(planStatefulSets, newSchedulingPlanner)
			if now := read(c, old); now.UID == old.UID || now.Spec.NodeName != other {
				t.Errorf("it is not replaced: %s on %q", now.UID, now.Spec.NodeName)
			}
		})
	}
	t.Run("the node is removed", func(t *testing.T) {
		lost(t, func(c *testCluster, pod *corev1.Pod) {
			remove(c, testNode(pod.Spec.NodeName))
			c.settle(planNodes)
		})
	})
	t.Run("the pod is deleted by force", func(t *testing.T) {
		lost(t, func(c *testCluster, pod *corev1.Pod) { c.must((&change{}).remove(pod)) })
	})
}

func TestClaimsOfStatefulSets(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.healthy("w1")
		set := testStatefulSet("db", 2)
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
		set = create(c, set)
		owners := func(pod string) string {
			claim := testPod("data-"+pod, nil).ObjectMeta
			var kinds []string
			for _, ref := range read(c, &corev1.PersistentVolumeClaim{ObjectMeta: claim}).OwnerReferences {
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
				c.settle(planStatefulSets)
				c.runAll(anyPod)
			}
		}
		run()
		if v := read(c, testPod("db-1", nil)).Spec.Volumes; len(v) != 1 || v[0].PersistentVolumeClaim.ClaimName != "data-db-1" {
			t.Errorf("volumes %+v", v)
		}
		want("by default", "db-1", "")
		edit(c, set, func(s *appsv1.StatefulSet) {
			s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
				WhenDeleted: appsv1.DeletePersistentVolumeClaimRetentionPolicyType, WhenScaled: appsv1.DeletePersistentVolumeClaimRetentionPolicyType}
		})
		run()
		want("whenDeleted", "db-1", "StatefulSet")
		edit(c, set, scaleTo(1))
		c.settle(planStatefulSets)
		want("whenScaled", "db-1", "Pod")
		want("whenScaled", "db-0", "StatefulSet")
		c.stopTerminating()
		edit(c, set, scaleTo(2))
		run()
		want("wanted again before it was deleted", "db-1", "Pod")
		if c.exists(testPod("db-1", nil)) {
			t.Error("the new pod got data that it was told to lose")
		}
		c.settle(planGarbage)
		c.settle(planStorage)
		run()
		want("after that", "db-1", "StatefulSet")
	})
}
