package controllers

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// sizedCluster has Deployments of five pods in one namespace under a quota, each with a Service,
// a budget and a NetworkPolicy. Every policy also selects all pods.
type sizedCluster struct {
	*testCluster
	all []*runner
}

func newSizedCluster(c *testCluster, apps int) *sizedCluster {
	c.config.NodeMonitorGrace = 1000 * time.Hour
	s := &sizedCluster{c, c.runners()}
	for i := range 5 + apps/4 {
		c.healthy(fmt.Sprint("n", i))
	}
	create(c, podQuota(100_000))
	for i := range apps {
		name := fmt.Sprint("app", i)
		meta, selector := metav1.ObjectMeta{Namespace: "default", Name: name}, selecting("app", name)
		create(c, testDeployment(name, 5))
		create(c, testService(name, intstr.FromInt32(8080)))
		create(c, &policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: policyv1.PodDisruptionBudgetSpec{Selector: selector, MaxUnavailable: new(intstr.FromInt32(1))}})
		create(c, &networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{
			From: []networkingv1.NetworkPolicyPeer{{PodSelector: selector}, {PodSelector: &metav1.LabelSelector{}}}}}}})
	}
	for _, r := range s.all {
		withoutTicks(r)
	}
	s.converge()
	return s
}

func podQuota(pods int64) *corev1.ResourceQuota {
	return &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "pods"}, Spec: corev1.ResourceQuotaSpec{
		Hard: corev1.ResourceList{"pods": *apiresource.NewQuantity(pods, apiresource.DecimalSI)}}}
}

// reads is how many objects a function asks the decoder for, cached or not.
func (c *testCluster) reads(do func()) int {
	before, _ := c.decoder.Stats()
	do()
	after, _ := c.decoder.Stats()
	return int(after - before)
}

// converge lets controllers and agents work, and returns how many objects the controllers read.
func (s *sizedCluster) converge() (reads int) {
	for {
		reads += s.reads(func() { s.drain(s.all) })
		before := len(s.proposed)
		for _, pod := range s.pods("") {
			switch {
			case pod.DeletionTimestamp != nil:
				s.must((&change{}).remove(pod))
			case finished(pod):
			case !ready(pod):
				s.run(pod)
			case pod.Spec.RestartPolicy == corev1.RestartPolicyNever:
				s.end(pod, 0)
			}
		}
		if len(s.proposed) == before {
			return reads
		}
	}
}

func TestChangeCostsTheSameAtEverySize(t *testing.T) {
	apart := testDeployment("apart", 2)
	apart.Spec.Template.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
		LabelSelector: apart.Spec.Selector, TopologyKey: corev1.LabelHostname}}}}
	changes := []struct {
		name string
		do   func(*testCluster)
	}{
		{"new Deployment", func(c *testCluster) { create(c, testDeployment("new", 1)) }},
		{"new Service", func(c *testCluster) { create(c, testService("new", intstr.FromInt32(8080))) }},
		{"anti-affinity", func(c *testCluster) { create(c, apart.DeepCopy()) }},
		{"new Job", func(c *testCluster) { create(c, testJob("job", sized(1, 1))) }},
		{"new StatefulSet", func(c *testCluster) { create(c, testStatefulSet("db", 2)) }},
		{"pod not ready", func(c *testCluster) { c.setReady(c.pods("")[3].Name, corev1.ConditionFalse) }},
		{"rollout", func(c *testCluster) { edit(c, testDeployment("app1", 5), image("v2")) }},
		{"deletion", func(c *testCluster) { remove(c, testDeployment("app2", 5)) }},
		{"foreground deletion", func(c *testCluster) { remove(c, testDeployment("app3", 5), metav1.FinalizerDeleteDependents) }},
		{"node status", func(c *testCluster) { edit(c, testNode("n1"), asReady) }},
		{"new namespace", func(c *testCluster) { create(c, testNamespace("new")) }},
		{"full quota", func(c *testCluster) {
			edit(c, podQuota(0), func(q *corev1.ResourceQuota) { q.Spec = podQuota(1).Spec })
			create(c, testDeployment("refused", 1))
		}},
	}
	small := map[string]int{}
	for _, apps := range []int{5, 65} {
		bubble(t, func(t *testing.T, c *testCluster) {
			s := newSizedCluster(c, apps)
			for _, change := range changes {
				change.do(c)
				reads := s.converge()
				small[change.name] = cmp.Or(small[change.name], reads)
				t.Logf("%d pods, %s: %d reads", 5*apps, change.name, reads)
				if reads == 0 || reads > small[change.name]*11/10+10 { // a Service takes 30 or 39 reads at any size
					t.Errorf("%s: %d reads with %d pods, %d with 25", change.name, reads, 5*apps, small[change.name])
				}
			}
			if left := decisions(t, planPolicyPeers, *c.world()); len(left) > 0 {
				t.Errorf("patching the slices of a large selector has missed %v", left)
			}
		})
	}
}

// withIdleSets has more ReplicaSets than a tick may read, and a new runner of replication.
func withIdleSets(t *testing.T, test func(c *testCluster, r *runner, reconcile func() reconcileResult)) {
	bubble(t, func(t *testing.T, c *testCluster) {
		for i := range 2 * tickReads {
			set := testReplicaSet(fmt.Sprint("idle-", i), 0)
			c.world().born(set)
			set.Status.ObservedGeneration = set.Generation
			c.must((&change{}).create(set))
		}
		r := newRunner(c.env(), replicationController(&c.config))
		test(c, r, func() reconcileResult {
			out, err := r.reconcile(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return out
		})
	})
}

func TestNewLeaderActsBeforeItsSweepEnds(t *testing.T) {
	withIdleSets(t, func(c *testCluster, _ *runner, reconcile func() reconcileResult) {
		for n, name := range []string{"z-before-the-term", "z-in-the-term"} {
			create(c, testReplicaSet(name, 1))
			if out := reconcile(); !out.incomplete || len(c.pods("")) != n+1 {
				t.Errorf("%s: %d pods; the sweep still runs: %v", name, len(c.pods("")), out.incomplete)
			}
		}
		reconcile() // the status
		reconcile()
		early := c.reads(func() { reconcile() })
		time.Sleep(firstSweepDelay)
		if later := c.reads(func() { reconcile() }); early > 0 || later < sliceReads {
			t.Errorf("the sweep reads %d objects during the failover, and %d after it", early, later)
		}
	})
}

func TestMissedChangesDoNotWaitForTheSweep(t *testing.T) {
	withIdleSets(t, func(c *testCluster, r *runner, reconcile func() reconcileResult) {
		create(c, testReplicaSet("y", 1))
		c.drain([]*runner{r})
		remove(c, c.pods("")[0])
		create(c, testReplicaSet("z", 1))
		edit(c, testReplicaSet("idle-999", 0), func(s *appsv1.ReplicaSet) { s.Spec.Replicas = new(int32(1)) })
		if err := c.store.Restore(snapshotOf(t, c.store)); err != nil {
			c.t.Fatal(err)
		}
		if out := reconcile(); !out.incomplete || len(c.pods("")) != 3 {
			c.t.Errorf("%d pods, want 3; a full sweep runs: %v", len(c.pods("")), out.incomplete)
		}
	})
}

func TestLongSchedulingQueueHoldsUpNoOtherNamespace(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		create(c, testNamespace("quiet"))
		c.healthy("n1", "n2", "n3", "n4", "n5", "n6")
		for i := range passPlacements/2 + 10 {
			create(c, testPod(fmt.Sprint("p", i), nil))
		}
		equal, lower := testPod("equal", nil), testPod("lower", nil)
		equal.Namespace, lower.Namespace, lower.Spec.Priority = "quiet", "quiet", new(int32(-1))
		create(c, equal)
		create(c, lower)
		if n := c.plan(newSchedulingPlanner()); n != passPlacements/2+1 || read(c, equal).Spec.NodeName == "" {
			t.Errorf("the first pass has bound %d pods; that of the quiet namespace is on %q", n, read(c, equal).Spec.NodeName)
		}
		if n := c.plan(newSchedulingPlanner()); n != 11 {
			t.Errorf("the second pass has bound %d pods, want 11", n)
		}
	})
}

func TestTicksFindWhatNoKickTold(t *testing.T) {
	withIdleSets(t, func(c *testCluster, r *runner, reconcile func() reconcileResult) {
		c.drain([]*runner{r})
		r.affects = func(*impact) {}
		create(c, testReplicaSet("z", 1))
		for tick := 0; len(c.pods("")) == 0; tick++ {
			time.Sleep(r.period)
			reads := c.reads(func() {
				for reconcile(); r.sweep.Active(); {
					reconcile()
				}
			})
			if reads > tickReads+sliceKeys || tick == 3 {
				c.t.Fatalf("tick %d has read %d objects", tick, reads)
			}
		}
	})
}

func TestOwnersUnderOneQuotaShareACommand(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		q := create(c, podQuota(25))
		for i := range 10 {
			create(c, testReplicaSet(fmt.Sprint("web-", i), 3))
		}
		c.config.MaxStateBytes = c.store.View().Size()
		if p, err := admitted(planReplication, c.world()); err != nil || len(p.chains) != 10 {
			t.Errorf("owners share a command in a full state; error %v", err)
		}
		c.config.MaxStateBytes = 0
		before := len(c.proposed)
		if c.plan(planReplication); len(c.proposed) != before+3 || len(c.pods("")) != 25 { // and the event and the status of the last set
			t.Errorf("%d commands have made %d pods, want 3 and 25", len(c.proposed)-before, len(c.pods("")))
		}
		c.settle(planReplication)
		if used := read(c, q).Status.Used.Pods().Value(); used != 25 || len(c.pods("")) != 25 {
			t.Errorf("%d pods, and %d are charged; the quota is 25", len(c.pods("")), used)
		}
	})
}
