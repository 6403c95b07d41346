package controllers

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/controllers/internal/networkpolicy"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

// sizedCluster has Deployments of five pods in one namespace under a quota, each with a Service,
// a budget and a NetworkPolicy. Every policy also selects all pods.
type sizedCluster struct {
	*plantest.Cluster
	all []*runner.Runner
}

func newSizedCluster(c *plantest.Cluster, apps int) *sizedCluster {
	c.Config.NodeMonitorGrace = 1000 * time.Hour
	s := &sizedCluster{c, runners(c)}
	for _, r := range s.all {
		plantest.WithoutTicks(r)
	}
	s.converge() // a new cluster turns on the tokens of pods before it has nodes
	for i := range 5 + apps/4 {
		c.ReadyNodes(fmt.Sprint("n", i))
	}
	plantest.Create(c, plantest.PodQuota(100_000))
	for i := range apps {
		name := fmt.Sprint("app", i)
		meta, selector := metav1.ObjectMeta{Namespace: "default", Name: name}, plantest.Selector("app", name)
		plantest.Create(c, plantest.Deployment(name, 5))
		plantest.Create(c, plantest.Service(name, intstr.FromInt32(8080)))
		plantest.Create(c, &policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: policyv1.PodDisruptionBudgetSpec{Selector: selector, MaxUnavailable: new(intstr.FromInt32(1))}})
		plantest.Create(c, &networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{
			From: []networkingv1.NetworkPolicyPeer{{PodSelector: selector}, {PodSelector: &metav1.LabelSelector{}}}}}}})
	}
	s.converge()
	return s
}

// converge lets controllers and agents work, and returns how many objects the controllers read.
func (s *sizedCluster) converge() (reads int) {
	for {
		reads += s.CountReads(func() { s.Drain(s.all) })
		before := len(s.Proposed)
		for _, pod := range s.Pods("") {
			switch {
			case pod.DeletionTimestamp != nil:
				s.MustApply((&plan.Change{}).Remove(pod))
			case podutil.Finished(pod):
			case !podutil.Ready(pod):
				s.RunPod(pod)
			case pod.Spec.RestartPolicy == corev1.RestartPolicyNever:
				s.EndPod(pod, 0)
			}
		}
		if len(s.Proposed) == before {
			return reads
		}
	}
}

//gate:norace it is sequential
//gate:slow
func TestChangeCostsTheSameAtEverySize(t *testing.T) {
	apart := plantest.Deployment("apart", 2)
	apart.Spec.Template.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
		LabelSelector: apart.Spec.Selector, TopologyKey: corev1.LabelHostname}}}}
	changes := []struct {
		name string
		do   func(*plantest.Cluster)
	}{
		{"new Deployment", func(c *plantest.Cluster) { plantest.Create(c, plantest.Deployment("new", 1)) }},
		{"new Service", func(c *plantest.Cluster) { plantest.Create(c, plantest.Service("new", intstr.FromInt32(8080))) }},
		{"anti-affinity", func(c *plantest.Cluster) { plantest.Create(c, apart.DeepCopy()) }},
		{"new Job", func(c *plantest.Cluster) { plantest.Create(c, plantest.Job("job", plantest.JobSpec(1, 1))) }},
		{"new StatefulSet", func(c *plantest.Cluster) { plantest.Create(c, plantest.StatefulSet("db", 2)) }},
		{"pod not ready", func(c *plantest.Cluster) { c.SetReady(c.Pods("")[3].Name, corev1.ConditionFalse) }},
		{"rollout", func(c *plantest.Cluster) { plantest.Edit(c, plantest.Deployment("app1", 5), plantest.WithImage("v2")) }},
		{"deletion", func(c *plantest.Cluster) { plantest.Remove(c, plantest.Deployment("app2", 5)) }},
		{"foreground deletion", func(c *plantest.Cluster) {
			plantest.Remove(c, plantest.Deployment("app3", 5), metav1.FinalizerDeleteDependents)
		}},
		{"node status", func(c *plantest.Cluster) { plantest.Edit(c, plantest.Node("n1"), plantest.AsReady) }},
		{"new namespace", func(c *plantest.Cluster) { plantest.Create(c, plantest.Namespace("new")) }},
		{"full quota", func(c *plantest.Cluster) {
			plantest.Edit(c, plantest.PodQuota(0), func(q *corev1.ResourceQuota) { q.Spec = plantest.PodQuota(1).Spec })
			plantest.Create(c, plantest.Deployment("refused", 1))
		}},
	}
	small := map[string]int{}
	for _, apps := range []int{5, 65} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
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
			if left := plantest.Decisions(t, networkpolicy.Plan, *c.World()); len(left) > 0 {
				t.Errorf("patching the slices of a large selector has missed %v", left)
			}
		})
	}
}
