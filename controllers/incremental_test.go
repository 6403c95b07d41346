package controllers

import (
	"context"
	"flag"
	"fmt"
	"math"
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
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

var firstSeed = flag.Uint64("first", 0, "first seed for TestIncrementalAndFullPlanningAgree")
var agreementSeeds = flag.Uint64("seeds", 1, "number of seeds for TestIncrementalAndFullPlanningAgree")

// runners returns the runners of the controllers that plan by keys, for the test to call.
func (c *testCluster) runners() (all []*runner) {
	deps := c.deps()
	deps.Servers = nil
	g := c.generation(deps)
	env := g.env()
	for _, controller := range controllers(g) {
		if controller.affects != nil {
			all = append(all, newRunner(env, controller))
		}
	}
	return all
}

// generation returns the cluster's current term, as the Manager would start it.
func (c *testCluster) generation(deps Deps) *generation {
	m, err := newMetrics(nil)
	if err != nil {
		c.t.Fatal(err)
	}
	return &generation{Deps: deps, term: c.term, metrics: m, leading: func() bool { return true }}
}

// allControllers returns the list with new state, for tests that call the planners directly.
func (c *testCluster) allControllers() []controller {
	return controllers(&generation{Deps: Deps{Config: c.config}})
}

// withoutTicks leaves a runner only its first sweep, the changes and the deadlines.
func withoutTicks(r *runner) { r.nextTick, r.period = math.MaxInt64, 1000*time.Hour }

// drain reconciles until no runner has anything left to do at once.
func (c *testCluster) drain(runners []*runner) {
	c.t.Helper()
	for range 1000 {
		time.Sleep(conflictWait)
		before, more := len(c.proposed), false
		for _, r := range runners {
			out, err := r.reconcile(context.Background())
			if err != nil {
				c.t.Fatalf("%s: %v", r.name, err)
			}
			at, queued := r.queue.Next()
			more = more || out.incomplete || queued && at == 0
		}
		if len(c.proposed) == before && !more {
			return
		}
	}
	c.t.Fatalf("the controllers do not come to rest: %s", c.proposed[len(c.proposed)-1].Ops[0].Key)
}

// decisions lists what a planner would do, without what only ticks refresh: events, and the text
// that says why a pod fits nowhere.
func decisions(t *testing.T, planner plannerFunc, w world) []string {
	w.rand = rand.New(rand.NewPCG(1, 1))
	p, err := admitted(planner, &w)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	untriedPods := fsm.Key{Resource: resPods} // a key of the scheduler
	scheduling := p.outcomes[everything] != nil || p.outcomes[untriedPods] != nil
	for _, command := range p.commands() {
		for _, op := range command.Ops {
			reason := scheduling && w.index().Has(op.Key, index.Unscheduled) && len(command.Ops) == 1 && len(command.Pre) == 2 // a binding names the node, too
			if op.Key.Resource != resEvents && !reason {
				all = append(all, fmt.Sprint(op.Verb, " ", op.Key))
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// TestIncrementalAndFullPlanningAgree makes random changes under runners that never tick. Each of
// their passes must do what a plan of everything would, and when they rest, a plan of everything
// on a new index must find nothing to do.
func TestIncrementalAndFullPlanningAgree(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*agreementSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { agree(t, seed) }) })
	}
}

func agree(t *testing.T, seed uint64) {
	c := newTestCluster(t, seed)
	c.config.FinishedPods, c.config.NodeMonitorGrace = 3, time.Hour
	runners, story := c.runners(), ""
	c.drain(runners)
	for _, r := range runners {
		if r.name == "node" { // it looks at pods and heartbeats only with its tick
			r.nextTick, r.period = 0, conflictWait
			continue
		}
		withoutTicks(r)
		planner := r.plan
		r.plan = func(w *world) (*plan, error) {
			if len(w.denials) > 0 { // a second plan, for the denied keys alone
				return planner(w)
			}
			whole := *w
			whole.partial = false
			if got, want := decisions(t, planner, *w), decisions(t, planner, whole); !slices.Equal(got, want) {
				t.Fatalf("after%s, %s plans\n%v for %v, and for everything\n%v", story, r.name, got, w.scope, want)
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
		c.drain(runners)
		w := c.world()
		w.indexed = index.Build(w.view)
		for _, controller := range c.allControllers() {
			if controller.affects == nil {
				continue
			}
			if left := decisions(t, controller.plan, *w); len(left) > 0 {
				t.Fatalf("after%s, %s has missed %v", story, controller.name, left)
			}
		}
	}
}

// rareChanges are the first steps of every seed: chance seldom builds what they need.
func rareChanges(c *testCluster) []func() {
	set, quota := testStatefulSet("my-db", 1), podQuota(1)
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*testClaim("my-data", "", "1Gi")}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "wide"}, Spec: networkingv1.NetworkPolicySpec{
		Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{NamespaceSelector: selecting("app", "a0")}}}}}}
	return []func(){
		func() { c.healthy("a0"); c.podOn("first", "a0"); create(c, policy); create(c, quota); create(c, set) },
		func() {
			edit(c, testNamespace("default"), func(ns *corev1.Namespace) { ns.Labels = withLabel(ns.Labels, "app", "a0") })
		},
		func() { remove(c, quota) },
		func() { remove(c, testClaim("my-data-my-db-0", "", "1Gi")) },
	}
}

// randomUser changes objects of all kinds. It has few names and labels, so that they collide.
type randomUser struct {
	c *testCluster
	*rand.Rand
	seen map[string]time.Time
}

// randomApp returns one of three values for the label app.
func randomApp(random *rand.Rand) string { return fmt.Sprint("a", random.IntN(3)) }

func (u *randomUser) act() string {
	switch n := u.IntN(10); {
	case n < 2:
		time.Sleep(time.Duration(1+u.IntN(20)) * time.Second)
		for _, pod := range u.c.pods("") {
			if pod.Spec.NodeName != "" && u.IntN(4) > 0 {
				u.c.sync(pod, u.seen)
			}
		}
		return "agents"
	case n < 6:
		obj := u.newObject()
		if obj.GetNamespace() != "" && u.IntN(4) == 0 && u.c.world().live("other") {
			obj.SetNamespace("other")
		}
		if !u.c.exists(obj) {
			if node, ok := create(u.c, obj).(*corev1.Node); ok {
				edit(u.c, node, asReady)
			}
		}
		return "create " + keyOf(obj).String()
	}
	kinds := slices.Concat(templateKinds, []string{resPods, resPods, resPods, resPods, resNodes, resNamespaces, resServices, resEndpoints, resEndpointSlices, resEndpointSlices,
		resIPAddresses, resNetworkPolicies, resClaims, resVolumes, resStorageClasses, resControllerRevisions, resQuotas, resDisruptionBudgets, resServiceAccounts})
	objects := all[object](u.c, kinds[u.IntN(len(kinds))], "")
	if len(objects) == 0 {
		return u.act()
	}
	obj := objects[u.IntN(len(objects))]
	_, isNamespace := obj.(*corev1.Namespace)
	switch n := u.IntN(8); {
	case n > 2 || obj.GetDeletionTimestamp() != nil || isNamespace && obj.GetName() != "other":
		edit(u.c, obj, u.mutate)
		return "edit " + keyOf(obj).String()
	case isNamespace:
		edit(u.c, obj, func(ns object) { resource.SetDeleted(ns, time.Now(), 0) })
	case n == 0:
		remove(u.c, obj, []string{metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents}[u.IntN(2)])
	default:
		remove(u.c, obj)
	}
	return "delete " + keyOf(obj).String()
}

func (u *randomUser) newObject() object {
	app, name := randomApp(u.Rand), fmt.Sprint("o", u.IntN(9))
	meta, class := metav1.ObjectMeta{Namespace: "default", Name: app}, []string{"", localClass}[u.IntN(2)]
	d, stateful, ephemeral := testDeployment(app, 2), testStatefulSet(app, 2), testPod(name, nil)
	d.Spec.MinReadySeconds = int32(u.IntN(2) * 7)
	stateful.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*testClaim("my-data", class, "1Gi")}[:u.IntN(2)]
	ephemeral.Spec.Volumes = []corev1.Volume{{Name: "tmp", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
		VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: testClaim("", class, "1Gi").Spec}}}}}
	peer := networkingv1.NetworkPolicyPeer{PodSelector: []*metav1.LabelSelector{{}, selecting("app", randomApp(u.Rand))}[u.IntN(2)],
		NamespaceSelector: []*metav1.LabelSelector{nil, {}, selecting("app", randomApp(u.Rand))}[u.IntN(3)]}
	choices := []object{
		testNode(app), testNode(app), testNamespace("other"), d, stateful, testReplicaSet(app, 2), testDaemonSet(app),
		testJob(name, sized(3, 2)), testCronJob(batchv1.ForbidConcurrent), randomPod(u.Rand, name), randomPod(u.Rand, name), randomPod(u.Rand, app+"-1"),
		ephemeral, withClaim(name, app), testClaim(app, class, "1Gi"), testVolume(name, class, "2Gi"), testService(app, intstr.FromString("http")),
		&corev1.ReplicationController{ObjectMeta: meta, Spec: corev1.ReplicationControllerSpec{Selector: d.Spec.Template.Labels, Template: &d.Spec.Template}},
		&corev1.ResourceQuota{ObjectMeta: meta, Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{
			"pods": apiresource.MustParse(fmt.Sprint(10 + u.IntN(40))), "count/replicasets.apps": apiresource.MustParse("99")}}},
		&policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: policyv1.PodDisruptionBudgetSpec{Selector: d.Spec.Selector, MaxUnavailable: new(intstr.FromInt32(1))}},
		&networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: networkingv1.NetworkPolicySpec{Egress: []networkingv1.NetworkPolicyEgressRule{{
			To: []networkingv1.NetworkPolicyPeer{peer}, Ports: []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromString("http"))}}[:u.IntN(2)]}}}},
	}
	return choices[u.IntN(len(choices))]
}

// randomPod returns a pod with random scheduling constraints and priority.
// newPod makes a pod with one of the scheduler's rules.
func randomPod(random *rand.Rand, name string) *corev1.Pod {
	pod := testPod(name, map[string]string{"app": randomApp(random)})
	spec, container := &pod.Spec, &pod.Spec.Containers[0]
	container.Ports[0].ContainerPort += int32(random.IntN(2))
	terms := []corev1.PodAffinityTerm{{LabelSelector: selecting("app", randomApp(random)), TopologyKey: corev1.LabelHostname,
		NamespaceSelector: []*metav1.LabelSelector{nil, {}}[random.IntN(2)]}}
	weighted := []corev1.WeightedPodAffinityTerm{{Weight: 5, PodAffinityTerm: terms[0]}}
	switch random.IntN(8) {
	case 0:
		container.Ports[0].HostPort = 80
	case 1:
		spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms}}
	case 2:
		spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms}}
	case 3:
		spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{PreferredDuringSchedulingIgnoredDuringExecution: weighted}}
	case 4:
		spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: terms[0].LabelSelector}}
	default:
		container.Resources.Requests = corev1.ResourceList{"cpu": apiresource.MustParse(fmt.Sprint(1 + random.IntN(3)))}
	}
	spec.Priority = new(int32(random.IntN(3)))
	return pod
}

func (u *randomUser) mutate(obj object) {
	switch u.IntN(5) {
	case 0:
		obj.SetLabels(withLabel(obj.GetLabels(), "app", randomApp(u.Rand)))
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
		o.Labels[corev1.LabelTopologyZone] = randomApp(u.Rand)
		o.Spec.Taints = []corev1.Taint{{Key: "t", Effect: corev1.TaintEffectNoExecute}}[:u.IntN(4)/3]
	case *appsv1.Deployment:
		o.Spec.Replicas, o.Spec.Template.Spec.Containers[0].Image = new(int32(u.IntN(4))), randomApp(u.Rand)
	case *appsv1.StatefulSet:
		o.Spec.Replicas, o.Spec.Template.Spec.Containers[0].Image = new(int32(u.IntN(4))), randomApp(u.Rand)
	case *appsv1.DaemonSet:
		o.Spec.Template.Spec.Containers[0].Image = randomApp(u.Rand)
	case *appsv1.ReplicaSet:
		o.Spec.Replicas = new(int32(u.IntN(4)))
	case *corev1.Service:
		o.Spec.Selector = []map[string]string{nil, {"app": randomApp(u.Rand)}}[u.IntN(2)]
	case *corev1.Endpoints:
		o.Labels = nil
	case *discoveryv1.EndpointSlice:
		o.Endpoints = nil
	default:
		obj.SetLabels(withLabel(obj.GetLabels(), "app", randomApp(u.Rand)))
	}
}

// The scheduler must place and preempt alike whether it has all pods, or asks the index.
func TestSchedulerSourceChangesNoDecision(t *testing.T) {
	for seed := range uint64(20) {
		c := newTestCluster(t, seed)
		u := rand.New(rand.NewPCG(seed, 5))
		create(c, testNamespace("default"))
		create(c, testNamespace("other"))
		nodes, owner := c.healthy("n0", "n1", "n2", "n3", "n4"), create(c, testReplicaSet("web", 1))
		for i := range 40 {
			pod := randomPod(u, fmt.Sprint("p", i))
			if pod.Namespace = []string{"default", "other"}[u.IntN(2)]; i < 20 {
				pod.Spec.NodeName = nodes[u.IntN(len(nodes))].Name
			}
			if u.IntN(3) == 0 {
				ownedBy(pod, owner)
			}
			create(c, pod)
		}
		w := c.world()
		decide := func(s *scheduler.State) (all []string) {
			random := rand.New(rand.NewPCG(seed, 1))
			for _, pod := range find[*corev1.Pod](w, index.Unscheduled) {
				node, unfit := s.Place(pod, random)
				if unfit == nil {
					all = append(all, pod.Name+" on "+node.Name)
					continue
				}
				room, err := s.Preempt(pod, random)
				all = append(all, fmt.Sprint(pod.Name, unfit, err))
				for _, victim := range ptr.Deref(room, scheduler.Room{}).Victims {
					all = append(all, "preempts "+victim.Name)
				}
			}
			return all
		}
		want := decide(scheduler.New(scheduler.Cluster{Nodes: nodes, Pods: c.pods(""), Namespaces: w.namespaceLabels()}))
		if got := decide(scheduler.NewFromSource(nodes, nil, w.schedulerSource())); !slices.Equal(got, want) {
			t.Fatalf("seed %d:\n%q, want\n%q", seed, got, want)
		}
	}
}
