package controllers

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

// TestAnyOrderComesToTheSame: users and agents do what they do in another order for each seed,
// and all planners run in between, of whose commands some are lost. In the end the cluster
// is always the same.
func TestAnyOrderComesToTheSame(t *testing.T) {
	want := ""
	for seed := range uint64(16) {
		synctest.Test(t, func(t *testing.T) {
			c := newTestCluster(t, seed)
			create(c, testNamespace("default"))
			c.healthy("w1", "w2")
			c.stir(rand.New(rand.NewPCG(seed, 3)), userEvents(c))
			got := c.rest()
			if want == "" {
				want = got
			}
			if got != want {
				t.Fatalf("seed %d: in the end there is\n%s\nand with seed 0\n%s", seed, got, want)
			}
		})
	}
}

// userEvents are what users do, one list for each object.
func userEvents(c *testCluster) [][]func() {
	d, set, daemons, rs := testDeployment("web", 5), testStatefulSet("db", 3), testDaemonSet("each"), testReplicaSet("plain", 2)
	job := testJob("sum", indexed(5, 2))
	return [][]func(){
		{func() { create(c, d) }, func() { edit(c, d, image("v2")) }, func() { edit(c, d, size(3)) }, func() { edit(c, d, image("v3")) }},
		{func() { create(c, set) }, func() { edit(c, set, version("v2")) }, func() { edit(c, set, scaleTo(2)) }},
		{func() { create(c, daemons) }, func() {
			edit(c, daemons, func(s *appsv1.DaemonSet) { s.Spec.Template.Spec.Containers[0].Image = "v2" })
		}},
		{func() { create(c, rs) }, func() { edit(c, rs, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = ptr.To[int32](4) }) }, func() { remove(c, rs) }},
		{func() { create(c, job) }},
		{func() { create(c, testService("web", intstr.FromInt32(8080))) }},
		{func() {
			create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: policyv1.PodDisruptionBudgetSpec{
				MinAvailable: ptr.To(intstr.FromInt32(2)), Selector: d.Spec.Selector}})
		}},
		{func() {
			create(c, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "all"}, Spec: corev1.ResourceQuotaSpec{
				Hard: corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("100")}}})
		}},
	}
}

// stir lets users, planners and agents act in a random order until the users have done all.
func (c *testCluster) stir(random *rand.Rand, events [][]func()) {
	seen := map[string]time.Time{}
	for len(events) > 0 {
		switch random.IntN(4) {
		case 0:
			i := random.IntN(len(events))
			events[i][0]()
			if events[i] = events[i][1:]; len(events[i]) == 0 {
				events = slices.Delete(events, i, i+1)
			}
		case 1:
			time.Sleep(time.Duration(random.IntN(1500)) * time.Millisecond)
			c.hear("w1", "w2")
		case 2:
			for _, pod := range c.pods("") {
				if pod.Spec.NodeName != "" && random.IntN(2) == 0 {
					c.sync(pod, seen)
				}
			}
		default:
			all := c.allControllers()
			c.planSome(random, all[random.IntN(len(all))].plan)
		}
	}
}

// planSome applies the chains of a plan in a random order, and of some only the beginning.
func (c *testCluster) planSome(random *rand.Rand, planner plannerFunc) {
	c.t.Helper()
	p, err := admitted(planner, c.world())
	if err != nil {
		c.t.Fatal(err)
	}
	random.Shuffle(len(p.chains), func(i, j int) { p.chains[i], p.chains[j] = p.chains[j], p.chains[i] })
	for _, chain := range p.chains {
		for _, cmd := range chain {
			if random.IntN(5) == 0 || !c.apply(&change{pre: cmd.Pre, ops: cmd.Ops}) {
				break
			}
		}
	}
}

// rest lets all go on until nothing changes any more, and says what there is then.
func (c *testCluster) rest() string {
	c.t.Helper()
	seen := map[string]time.Time{}
	for quiet, round := 0, 0; quiet < 20; round++ {
		if round == 1000 {
			c.t.Fatalf("the cluster does not come to rest:\n%s", c.summary())
		}
		before := c.store.View().Revision()
		for _, controller := range c.allControllers() {
			c.plan(controller.plan)
		}
		for _, pod := range c.pods("") {
			if pod.Spec.NodeName != "" {
				c.sync(pod, seen)
			}
		}
		if quiet++; c.store.View().Revision() != before {
			quiet = 0
		}
		time.Sleep(time.Second)
		c.hear("w1", "w2")
	}
	return c.summary()
}

var fleeting = regexp.MustCompile(`"\d{4}-\d\d-\d\dT[^"]*"`) // times

// summary is the status of everything that users have made, and who has how many pods.
func (c *testCluster) summary() string {
	var lines []string
	for _, resource := range []string{resDeployments, resStatefulSets, resDaemonSets, resJobs, resDisruptionBudgets, resQuotas} {
		for _, obj := range all[object](c, resource, "default") {
			text, err := json.Marshal(obj)
			var parts struct{ Status json.RawMessage }
			if err == nil {
				err = json.Unmarshal(text, &parts)
			}
			if err != nil {
				c.t.Fatal(err)
			}
			lines = append(lines, fmt.Sprintf("%s %s %s", resource, obj.GetName(), fleeting.ReplaceAllString(string(parts.Status), "T")))
		}
	}
	for _, pod := range c.pods("") {
		lines = append(lines, fmt.Sprintf("pod of %s, %s: %s, ready %v", controllerOf(pod).Name, pod.Spec.Containers[0].Image, pod.Status.Phase, ready(pod)))
	}
	for _, slice := range c.slices("web") {
		lines = append(lines, fmt.Sprintf("%d endpoints", len(slice.Endpoints)))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
