package controllers

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podtemplate"
	"github.com/shepherd-project/shepherd/controllers/internal/quota"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

var firstSeed = flag.Uint64("first", 0, "first seed for TestIncrementalAndFullPlanningAgree")

var agreementSeeds = flag.Uint64("seeds", 1, "number of seeds for TestIncrementalAndFullPlanningAgree")

// runners returns the runners of the controllers that plan by keys, for the test to call.
func runners(c *plantest.Cluster) (all []*runner.Runner) {
	deps := deps(c)
	deps.Servers = nil
	g := currentTerm(c, deps)
	env := g.env()
	for _, controller := range controllers(g) {
		if controller.Affects != nil {
			all = append(all, runner.New(env, controller))
		}
	}
	return all
}

// TestIncrementalAndFullPlanningAgree makes random changes under runners that never tick. Each of
// their passes must do what a plan of everything would, and when they rest, a plan of everything
// on a new index must find nothing to do.
//
//gate:norace it is sequential
//gate:slow
func TestIncrementalAndFullPlanningAgree(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*agreementSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { agree(t, seed) }) })
	}
}

func agree(t *testing.T, seed uint64) {
	c := plantest.NewCluster(t, seed)
	c.Config.FinishedPods, c.Config.NodeMonitorGrace = 3, time.Hour
	runners, story := runners(c), ""
	c.Drain(runners)
	for _, r := range runners {
		if r.Name == "node" { // it looks at pods and heartbeats only with its tick
			r.NextTick, r.Period = 0, plan.ConflictWait
			continue
		}
		plantest.WithoutTicks(r)
		planner := r.Plan
		r.Plan = func(w *plan.World) (*plan.Plan, error) {
			if len(w.Denials) > 0 { // a second plan, for the denied keys alone
				return planner(w)
			}
			whole := *w
			whole.Partial = false
			if got, want := plantest.Decisions(t, planner, *w), plantest.Decisions(t, planner, whole); !slices.Equal(got, want) && (r.Name == "quota" || !awaitsRecount(t, want, whole)) {
				t.Fatalf("after%s, %s plans\n%v for %v, and for everything\n%v", story, r.Name, got, w.Scope, want)
			}
			return planner(w)
		}
	}
	user := &randomUser{c, rand.New(rand.NewPCG(seed, 5)), map[string]time.Time{}}
	rare := rareChanges(c)
	for step := range 100 {
		if story = fmt.Sprint(" step ", step); step < len(rare) {
			rare[step]()
		} else {
			for range 1 + user.IntN(4) {
				story += ", " + user.act()
			}
		}
		c.Drain(runners)
		w := c.World()
		w.Snapshot = index.Build(w.View)
		for _, controller := range allControllers(c) {
			if controller.Affects == nil {
				continue
			}
			if left := plantest.Decisions(t, controller.Plan, *w); len(left) > 0 {
				t.Fatalf("after%s, %s has missed %v", story, controller.Name, left)
			}
		}
	}
}

// awaitsRecount reports whether the decisions take from a quota whose status is not current. Owners that
// the quota has blocked are planned again when that status is written, so one pass later.
func awaitsRecount(t *testing.T, decisions []string, whole plan.World) bool {
	return slices.ContainsFunc(plantest.Decisions(t, quota.Plan, whole), func(recount string) bool { return slices.Contains(decisions, recount) })
}

// rareChanges are the first steps of every seed: chance seldom builds what they need.
func rareChanges(c *plantest.Cluster) []func() {
	set, podQuota := plantest.StatefulSet("my-db", 1), plantest.PodQuota(1)
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*plantest.Claim("my-data", "", "1Gi")}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "wide"}, Spec: networkingv1.NetworkPolicySpec{
		Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{NamespaceSelector: plantest.Selector("app", "a0")}}}}}}
	return []func(){
		func() {
			c.ReadyNodes("a0")
			c.PodOn("first", "a0")
			plantest.Create(c, policy)
			plantest.Create(c, podQuota)
			plantest.Create(c, set)
		},
		func() {
			plantest.Edit(c, plantest.Namespace("default"), func(ns *corev1.Namespace) { ns.Labels = podcontrol.WithLabel(ns.Labels, "app", "a0") })
		},
		func() { plantest.Remove(c, podQuota) },
		func() { plantest.Remove(c, plantest.Claim("my-data-my-db-0", "", "1Gi")) },
	}
}

// randomUser changes objects of all kinds. It has few names and labels, so that they collide.
type randomUser struct {
	c *plantest.Cluster
	*rand.Rand
	seen map[string]time.Time
}

func (u *randomUser) act() string {
	switch n := u.IntN(10); {
	case n < 2:
		time.Sleep(time.Duration(1+u.IntN(20)) * time.Second)
		for _, pod := range u.c.Pods("") {
			if pod.Spec.NodeName != "" && u.IntN(4) > 0 {
				u.c.SyncPod(pod, u.seen)
			}
		}
		return "agents"
	case n < 6:
		obj := u.newObject()
		if obj.GetNamespace() != "" && u.IntN(4) == 0 && u.c.World().NamespaceActive("other") {
			obj.SetNamespace("other")
		}
		if !u.c.Exists(obj) {
			if node, ok := plantest.Create(u.c, obj).(*corev1.Node); ok {
				plantest.Edit(u.c, node, plantest.AsReady)
			}
		}
		return "create " + plan.KeyOf(obj).String()
	}
	kinds := slices.Concat(podtemplate.Kinds, []string{res.Pods, res.Pods, res.Pods, res.Pods, res.Nodes, res.Namespaces, res.Services, res.Endpoints, res.EndpointSlices, res.EndpointSlices,
		res.IPAddresses, res.NetworkPolicies, res.Claims, res.Volumes, res.StorageClasses, res.ControllerRevisions, res.Quotas, res.DisruptionBudgets, res.ServiceAccounts})
	objects := plantest.All[plan.Object](u.c, kinds[u.IntN(len(kinds))], "")
	if len(objects) == 0 {
		return u.act()
	}
	obj := objects[u.IntN(len(objects))]
	_, isNamespace := obj.(*corev1.Namespace)
	switch n := u.IntN(8); {
	case n > 2 || obj.GetDeletionTimestamp() != nil || isNamespace && obj.GetName() != "other":
		plantest.Edit(u.c, obj, u.mutate)
		return "edit " + plan.KeyOf(obj).String()
	case isNamespace:
		plantest.Edit(u.c, obj, func(ns plan.Object) { resource.SetDeleted(ns, time.Now(), 0) })
	case n == 0:
		plantest.Remove(u.c, obj, []string{metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents}[u.IntN(2)])
	default:
		plantest.Remove(u.c, obj)
	}
	return "delete " + plan.KeyOf(obj).String()
}

func (u *randomUser) newObject() plan.Object {
	app, name := plantest.RandomApp(u.Rand), fmt.Sprint("o", u.IntN(9))
	meta, class := metav1.ObjectMeta{Namespace: "default", Name: app}, []string{"", volumeutil.LocalClass}[u.IntN(2)]
	d, stateful, ephemeral := plantest.Deployment(app, 2), plantest.StatefulSet(app, 2), plantest.Pod(name, nil)
	d.Spec.MinReadySeconds = int32(u.IntN(2) * 7)
	stateful.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*plantest.Claim("my-data", class, "1Gi")}[:u.IntN(2)]
	ephemeral.Spec.Volumes = []corev1.Volume{{Name: "tmp", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
		VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: plantest.Claim("", class, "1Gi").Spec}}}}}
	peer := networkingv1.NetworkPolicyPeer{PodSelector: []*metav1.LabelSelector{{}, plantest.Selector("app", plantest.RandomApp(u.Rand))}[u.IntN(2)],
		NamespaceSelector: []*metav1.LabelSelector{nil, {}, plantest.Selector("app", plantest.RandomApp(u.Rand))}[u.IntN(3)]}
	choices := []plan.Object{
		plantest.Node(app), plantest.Node(app), plantest.Namespace("other"), d, stateful, plantest.ReplicaSet(app, 2), plantest.DaemonSet(app),
		plantest.Job(name, plantest.JobSpec(3, 2)), plantest.CronJob(batchv1.ForbidConcurrent), plantest.RandomPod(u.Rand, name), plantest.RandomPod(u.Rand, name), plantest.RandomPod(u.Rand, app+"-1"),
		ephemeral, plantest.PodWithClaim(name, app), plantest.Claim(app, class, "1Gi"), plantest.Volume(name, class, "2Gi"), plantest.Service(app, intstr.FromString("http")),
		&corev1.ReplicationController{ObjectMeta: meta, Spec: corev1.ReplicationControllerSpec{Selector: d.Spec.Template.Labels, Template: &d.Spec.Template}},
		&corev1.ResourceQuota{ObjectMeta: meta, Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{
			"pods": apiresource.MustParse(fmt.Sprint(10 + u.IntN(40))), "count/replicasets.apps": apiresource.MustParse("99")}}},
		&policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: policyv1.PodDisruptionBudgetSpec{Selector: d.Spec.Selector, MaxUnavailable: new(intstr.FromInt32(1))}},
		&networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: networkingv1.NetworkPolicySpec{Egress: []networkingv1.NetworkPolicyEgressRule{{
			To: []networkingv1.NetworkPolicyPeer{peer}, Ports: []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromString("http"))}}[:u.IntN(2)]}}}},
	}
	return choices[u.IntN(len(choices))]
}

func (u *randomUser) mutate(obj plan.Object) {
	switch u.IntN(5) {
	case 0:
		obj.SetLabels(podcontrol.WithLabel(obj.GetLabels(), "app", plantest.RandomApp(u.Rand)))
		return
	case 1:
		obj.SetOwnerReferences(nil)
		return
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		if o.Status.Conditions = nil; o.Spec.NodeName != "" && u.IntN(2) == 0 {
			o.Status.Phase = corev1.PodFailed
		}
	case *corev1.Node:
		o.Labels[corev1.LabelTopologyZone] = plantest.RandomApp(u.Rand)
		o.Spec.Taints = []corev1.Taint{{Key: "t", Effect: corev1.TaintEffectNoExecute}}[:u.IntN(4)/3]
	case *appsv1.Deployment:
		o.Spec.Replicas, o.Spec.Template.Spec.Containers[0].Image = new(int32(u.IntN(4))), plantest.RandomApp(u.Rand)
	case *appsv1.StatefulSet:
		o.Spec.Replicas, o.Spec.Template.Spec.Containers[0].Image = new(int32(u.IntN(4))), plantest.RandomApp(u.Rand)
	case *appsv1.DaemonSet:
		o.Spec.Template.Spec.Containers[0].Image = plantest.RandomApp(u.Rand)
	case *appsv1.ReplicaSet:
		o.Spec.Replicas = new(int32(u.IntN(4)))
	case *corev1.Service:
		o.Spec.Selector = []map[string]string{nil, {"app": plantest.RandomApp(u.Rand)}}[u.IntN(2)]
	case *corev1.Endpoints:
		o.Labels = nil
	case *discoveryv1.EndpointSlice:
		o.Endpoints = nil
	default:
		obj.SetLabels(podcontrol.WithLabel(obj.GetLabels(), "app", plantest.RandomApp(u.Rand)))
	}
}
