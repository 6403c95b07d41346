package garbage

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
	"github.com/shepherd-project/shepherd/fsm"
)

// belongs adds an owner reference that blocks the owner's deletion.
func belongs(c *plantest.Cluster, pod *corev1.Pod, kind string, owner plan.Object) *corev1.Pod {
	yes := true
	version := "v1"
	if kind == "ReplicaSet" || kind == "Deployment" {
		version = "apps/v1"
	}
	return plantest.Edit(c, pod, func(p *corev1.Pod) {
		p.OwnerReferences = append(p.OwnerReferences, metav1.OwnerReference{APIVersion: version, Kind: kind,
			Name: owner.GetName(), UID: owner.GetUID(), BlockOwnerDeletion: &yes})
	})
}

func TestBackgroundDeletionCascades(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Create(c, plantest.Deployment("web", 4))
		c.FinishRollout(deployment.Plan)
		plantest.Remove(c, d)
		c.Settle(Plan)
		if n := len(c.Pods("default")) + len(c.ReplicaSetSizes()); n != 0 {
			t.Errorf("%d sets and pods are left", n)
		}
	})
}

func TestForegroundDeletionTakesTheDependentsFirst(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Create(c, plantest.Deployment("web", 3))
		c.FinishRollout(deployment.Plan)
		plantest.Remove(c, d, metav1.FinalizerDeleteDependents)
		c.Checks = append(c.Checks, func(*fsm.View) error {
			if len(c.ReplicaSetSizes()) > 0 && !c.Exists(d) || len(c.Pods("default")) > 0 && len(c.ReplicaSetSizes()) == 0 {
				return fmt.Errorf("an owner went before its dependents")
			}
			return nil
		})
		for range 20 {
			c.Plan(deployment.Plan) // does not bring anything back
			c.Plan(Plan)
		}
		if c.Exists(d) || len(c.ReplicaSetSizes()) != 0 || len(c.Pods("default")) != 0 {
			t.Errorf("left: deployment %v, sets %v, %d pods", c.Exists(d), c.ReplicaSetSizes(), len(c.Pods("default")))
		}
	})
}

func TestOrphaningKeepsTheDependents(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Create(c, plantest.Deployment("web", 3))
		c.FinishRollout(deployment.Plan)
		plantest.Remove(c, d, metav1.FinalizerOrphanDependents)
		if p, err := Plan(c.World()); err != nil || p.After == 0 {
			t.Errorf("the end of the deletion waits for a tick; error %v", err)
		}
		for range 10 {
			c.Plan(deployment.Plan)
			c.Plan(Plan)
		}
		if c.Exists(d) || len(c.Pods("default")) != 3 {
			t.Errorf("deployment %v, %d pods", c.Exists(d), len(c.Pods("default")))
		}
		for _, set := range plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default") {
			if len(set.OwnerReferences) != 0 {
				t.Errorf("owners left: %v", set.OwnerReferences)
			}
		}
	})
}

// An object may name its owner twice: nothing forbids it.
func TestOrphanWithTwoReferencesToOneOwner(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		owner, pod := plantest.Create(c, plantest.Pod("owner", nil)), plantest.Create(c, plantest.Pod("a", nil))
		belongs(c, pod, "Pod", owner)
		belongs(c, pod, "Pod", owner)
		plantest.Remove(c, owner, metav1.FinalizerOrphanDependents)
		for range 3 {
			c.Plan(Plan)
		}
		if left := plantest.Read(c, pod).OwnerReferences; len(left) != 0 {
			t.Errorf("owners left: %v", left)
		}
	})
}

func TestOwnerCycles(t *testing.T) {
	for name, finalizers := range map[string][]string{"background": nil, "foreground": {metav1.FinalizerDeleteDependents}} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				a, b, d := plantest.Create(c, plantest.Pod("a", nil)), plantest.Create(c, plantest.Pod("b", nil)), plantest.Create(c, plantest.Pod("d", nil))
				belongs(c, a, "Pod", d)
				belongs(c, b, "Pod", a)
				belongs(c, d, "Pod", b)
				c.Settle(Plan)
				if n := len(c.Pods("default")); n != 3 {
					t.Fatalf("%d pods before the deletion", n)
				}
				plantest.Remove(c, a, finalizers...)
				c.Settle(Plan)
				if n := len(c.Pods("default")); n != 0 {
					t.Errorf("%d pods of the circle are left", n)
				}
			})
		})
	}
}

func TestOwnersAreJudgedByUID(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		first, second := plantest.Create(c, plantest.Pod("first", nil)), plantest.Create(c, plantest.Pod("second", nil))
		shared := belongs(c, belongs(c, plantest.Create(c, plantest.Pod("shared", nil)), "Pod", first), "Pod", second)
		alone := belongs(c, plantest.Create(c, plantest.Pod("alone", nil)), "Pod", first)
		foreign := plantest.Edit(c, plantest.Create(c, plantest.Pod("foreign", nil)), func(p *corev1.Pod) {
			p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: "Thing", Name: "x", UID: "unknown"}}
		})
		plantest.Remove(c, first)
		plantest.Create(c, plantest.Pod("first", nil)) // the same name is not the same owner
		c.Settle(Plan)
		if c.Exists(alone) {
			t.Error("kept for an owner of the same name")
		}
		if !c.Exists(shared) || len(plantest.Read(c, shared).OwnerReferences) != 1 {
			t.Error("one owner of two is left: the object must stay, with one reference")
		}
		if !c.Exists(foreign) {
			t.Error("removed for an owner of a kind that is not served here")
		}
	})
}

// TestGarbageOfOtherKinds: objects of kinds that are only looked at when they
// have owners, or go.
func TestGarbageOfOtherKinds(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		owner := plantest.Create(c, plantest.Pod("owner", nil))
		config := func(name string, owners ...metav1.OwnerReference) *corev1.ConfigMap {
			return plantest.Create(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, OwnerReferences: owners}})
		}
		ref := metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: owner.Name, UID: owner.UID}
		renamed := ref
		renamed.Name = "another"
		kept, lost, misnamed, nobodys := config("kept", ref), config("lost", metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: "gone", UID: "gone"}), config("misnamed", renamed), config("nobodys")
		before := c.Decoder.Bytes()
		c.Plan(Plan)
		if c.Exists(lost) || c.Exists(misnamed) || !c.Exists(kept) || !c.Exists(nobodys) {
			t.Error("what has lost its owner goes, and nothing else")
		}
		one := c.Decoder.Bytes() - before
		for i := range 100 {
			config(fmt.Sprint("more-", i))
		}
		before = c.Decoder.Bytes()
		c.Settle(Plan)
		if more := c.Decoder.Bytes() - before; more > one {
			t.Errorf("%d bytes of objects were decoded that nobody owns, %d for three that are owned", more, one)
		}
		plantest.Remove(c, owner)
		c.Settle(Plan)
		if c.Exists(kept) {
			t.Error("the dependent of a pod outlived it")
		}
	})
}

func TestWhatHasHadItsTimeIsRemoved(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Config.FinishedPods = 2
		event := plantest.Create(c, &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "e"}})
		renewed := plantest.Create(c, &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "r"}})
		plantest.Edit(c, renewed, func(e *corev1.Event) { e.LastTimestamp = metav1.NewTime(time.Now().Add(30 * time.Minute)) })
		lasting := plantest.Create(c, &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "l"}})
		plantest.Edit(c, lasting, func(e *corev1.Event) { e.LastTimestamp = metav1.NewTime(time.Now().AddDate(100, 0, 0)) })
		for i := range 4 {
			pod := plantest.Create(c, plantest.Pod(fmt.Sprintf("done-%d", i), nil))
			plantest.Edit(c, pod, func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded; p.Spec.NodeName = "w1" })
			time.Sleep(time.Minute)
		}
		c.Settle(Plan)
		if c.Exists(plantest.Pod("done-1", nil)) || !c.Exists(plantest.Pod("done-2", nil)) || !c.Exists(event) {
			t.Error("the two oldest finished pods should be gone, and nothing else")
		}
		time.Sleep(time.Hour)
		c.Settle(Plan)
		if c.Exists(event) || !c.Exists(renewed) || c.Exists(lasting) {
			t.Error("events are kept for an hour after they were last seen, whatever is said of the future")
		}
		unbound := plantest.Create(c, plantest.Pod("unbound", nil))
		plantest.Edit(c, unbound, func(p *corev1.Pod) { now := metav1.Now(); p.DeletionTimestamp = &now })
		svc := plantest.Service("web", intstr.FromInt32(80))
		svc.Spec.Type, svc.Spec.Ports[0].NodePort = corev1.ServiceTypeNodePort, 30080
		svc = plantest.Create(c, svc)
		c.Settle(service.Plan)
		c.Settle(Plan)
		port := fsm.Key{Resource: fsm.ReservationResource, Name: "nodeport/30080"}
		if c.Store.View().Get(port) == nil {
			t.Error("the node port was not reserved")
		}
		ip := plantest.Read(c, svc).Spec.ClusterIP
		plantest.Remove(c, svc)
		c.Settle(Plan)
		if c.Exists(unbound) || c.Store.View().Get(resource.ClusterIPKey(ip)) != nil || c.Store.View().Get(port) != nil {
			t.Error("a terminating pod without a node, and the address and port of a removed service, should be gone")
		}
	})
}
