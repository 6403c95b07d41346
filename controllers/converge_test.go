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

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// TestAnyOrderComesToTheSame: users and agents do what they do in another order for each seed,
// and all planners run in between, of whose commands some are lost. In the end the cluster
// is always the same.
//
//gate:norace it is sequential
//gate:slow
func TestAnyOrderComesToTheSame(t *testing.T) {
	want := ""
	for seed := range uint64(16) {
		synctest.Test(t, func(t *testing.T) {
			c := plantest.NewCluster(t, seed)
			plantest.Create(c, plantest.Namespace("default"))
			c.ReadyNodes("w1", "w2")
			stir(c, rand.New(rand.NewPCG(seed, 3)), userEvents(c))
			got := rest(c)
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
func userEvents(c *plantest.Cluster) [][]func() {
	d, set, daemons, rs := plantest.Deployment("web", 5), plantest.StatefulSet("db", 3), plantest.DaemonSet("each"), plantest.ReplicaSet("plain", 2)
	job := plantest.Job("sum", plantest.IndexedJobSpec(5, 2))
	return [][]func(){
		{func() { plantest.Create(c, d) }, func() { plantest.Edit(c, d, plantest.WithImage("v2")) }, func() { plantest.Edit(c, d, plantest.WithReplicas(3)) }, func() { plantest.Edit(c, d, plantest.WithImage("v3")) }},
		{func() { plantest.Create(c, set) }, func() { plantest.Edit(c, set, plantest.WithSetImage("v2")) }, func() { plantest.Edit(c, set, plantest.WithSetReplicas(2)) }},
		{func() { plantest.Create(c, daemons) }, func() {
			plantest.Edit(c, daemons, func(s *appsv1.DaemonSet) { s.Spec.Template.Spec.Containers[0].Image = "v2" })
		}},
		{func() { plantest.Create(c, rs) }, func() { plantest.Edit(c, rs, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = ptr.To[int32](4) }) }, func() { plantest.Remove(c, rs) }},
		{func() { plantest.Create(c, job) }},
		{func() { plantest.Create(c, plantest.Service("web", intstr.FromInt32(8080))) }},
		{func() {
			plantest.Create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: policyv1.PodDisruptionBudgetSpec{
				MinAvailable: ptr.To(intstr.FromInt32(2)), Selector: d.Spec.Selector}})
		}},
		{func() {
			plantest.Create(c, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "all"}, Spec: corev1.ResourceQuotaSpec{
				Hard: corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("100")}}})
		}},
	}
}

// stir lets users, planners and agents act in a random order until the users have done all.
func stir(c *plantest.Cluster, random *rand.Rand, events [][]func()) {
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
			c.Heartbeat("w1", "w2")
		case 2:
			for _, pod := range c.Pods("") {
				if pod.Spec.NodeName != "" && random.IntN(2) == 0 {
					c.SyncPod(pod, seen)
				}
			}
		default:
			all := allControllers(c)
			planSome(c, random, all[random.IntN(len(all))].Plan)
		}
	}
}

// planSome applies the chains of a plan in a random order, and of some only the beginning.
func planSome(c *plantest.Cluster, random *rand.Rand, planner plan.Func) {
	c.T.Helper()
	p, err := plantest.Admitted(planner, c.World())
	if err != nil {
		c.T.Fatal(err)
	}
	random.Shuffle(len(p.Chains), func(i, j int) { p.Chains[i], p.Chains[j] = p.Chains[j], p.Chains[i] })
	for _, chain := range p.Chains {
		for _, cmd := range chain {
			if random.IntN(5) == 0 || !c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}) {
				break
			}
		}
	}
}

// rest lets all go on until nothing changes any more, and says what there is then.
func rest(c *plantest.Cluster) string {
	c.T.Helper()
	seen := map[string]time.Time{}
	for quiet, round := 0, 0; quiet < 20; round++ {
		if round == 1000 {
			c.T.Fatalf("the cluster does not come to rest:\n%s", summary(c))
		}
		before := c.Store.View().Revision()
		for _, controller := range allControllers(c) {
			c.Plan(controller.Plan)
		}
		for _, pod := range c.Pods("") {
			if pod.Spec.NodeName != "" {
				c.SyncPod(pod, seen)
			}
		}
		if quiet++; c.Store.View().Revision() != before {
			quiet = 0
		}
		time.Sleep(time.Second)
		c.Heartbeat("w1", "w2")
	}
	return summary(c)
}

var fleeting = regexp.MustCompile(`"\d{4}-\d\d-\d\dT[^"]*"`) // times

// summary is the status of everything that users have made, and who has how many pods.
func summary(c *plantest.Cluster) string {
	var lines []string
	for _, resource := range []string{res.Deployments, res.StatefulSets, res.DaemonSets, res.Jobs, res.DisruptionBudgets, res.Quotas} {
		for _, obj := range plantest.All[plan.Object](c, resource, "default") {
			text, err := json.Marshal(obj)
			var parts struct{ Status json.RawMessage }
			if err == nil {
				err = json.Unmarshal(text, &parts)
			}
			if err != nil {
				c.T.Fatal(err)
			}
			lines = append(lines, fmt.Sprintf("%s %s %s", resource, obj.GetName(), fleeting.ReplaceAllString(string(parts.Status), "T")))
		}
	}
	for _, pod := range c.Pods("") {
		lines = append(lines, fmt.Sprintf("pod of %s, %s: %s, ready %v", plan.ControllerOf(pod).Name, pod.Spec.Containers[0].Image, pod.Status.Phase, podutil.Ready(pod)))
	}
	for _, slice := range c.EndpointSlices("web") {
		lines = append(lines, fmt.Sprintf("%d endpoints", len(slice.Endpoints)))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
