package index

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func apply(t *testing.T, store *fsm.Store, op fsm.Op) {
	t.Helper()
	entry := fsm.EncodeEntry([]fsm.Command{{Term: 1, Ops: []fsm.Op{op}}})
	if result := store.Apply(&raft.Log{Index: store.Applied() + 1, Term: 1, Data: entry}).([]fsm.Result)[0]; result.Code != fsm.OK {
		t.Fatalf("%s: %+v", op.Key, result)
	}
}

var selectors = []string{"", "a=0", "a=1,b=1", "a in (0,2)", "a in (1),b notin (0)", "b", "!b", "a=0,b in (1,2)"}

func randomObject(r *rand.Rand) runtime.Object {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	meta := metav1.ObjectMeta{Namespace: pick("x", "y"), Name: fmt.Sprint("o", r.IntN(30)), UID: "u",
		Labels: map[string]string{"a": pick("0", "1", "2"), pick("b", "c"): pick("0", "1", "2")}}
	switch r.IntN(8) {
	case 0:
		return &policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: policyv1.PodDisruptionBudgetSpec{Selector: must(metav1.ParseToLabelSelector(pick(selectors...)))}}
	case 1:
		return &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Type: corev1.ServiceType(pick("ClusterIP", "NodePort", "LoadBalancer")), Ports: make([]corev1.ServicePort, r.IntN(3))}}
	case 2:
		return &corev1.Secret{ObjectMeta: meta}
	}
	return &corev1.Pod{ObjectMeta: meta, Status: corev1.PodStatus{Phase: corev1.PodPhase(pick("Running", "Running", "Failed"))}, Spec: corev1.PodSpec{
		NodeName: pick("", "n1", "n2"), ImagePullSecrets: []corev1.LocalObjectReference{{Name: fmt.Sprint("o", r.IntN(9))}},
		Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": apiresource.MustParse(pick("100m", "1", "0"))}}}},
	}}
}

// With the small event ring the index is left behind again and again.
func TestIndexAgreesWithScans(t *testing.T) {
	for _, ring := range []int{32 << 20, 16 << 10} {
		cfg := fsm.DefaultConfig()
		cfg.RingBytes = ring
		store, r := fsm.New(cfg), rand.New(rand.NewPCG(1, uint64(ring)))
		x := New(store)
		var snapshots []*Snapshot
		for range 600 {
			op := must(resource.CreateOp(randomObject(r)))
			if store.View().Get(op.Key) != nil {
				op.Verb = []fsm.Verb{fsm.Update, fsm.Update, fsm.Delete}[r.IntN(3)]
			}
			apply(t, store, op)
			if r.IntN(8) == 0 {
				snapshots = append(snapshots, x.Current())
			}
		}
		for _, s := range append(snapshots, Build(store.View())) { // later changes must not show in them
			compareWithScans(t, s)
		}
		for o := range store.View().All() {
			apply(t, store, fsm.Op{Verb: fsm.Delete, Key: o.Key, UID: o.UID})
		}
		if s := x.Current(); s.postings.Len()+s.counters.Len()+len(x.writer.entries)+len(x.writer.shapes) > 0 {
			t.Errorf("an empty state leaves %d postings, %d counters, %d entries, %d shapes", s.postings.Len(), s.counters.Len(), len(x.writer.entries), len(x.writer.shapes))
		}
	}
}

func compareWithScans(t *testing.T, s *Snapshot) {
	equal := func(what string, got, want any) {
		if !apiequality.Semantic.DeepEqual(got, want) {
			t.Fatalf("revision %d, %s: %v, want %v", s.view.Revision(), what, got, want)
		}
	}
	d := resource.NewDecoder(8 << 20)
	all := must(resource.List[*corev1.Pod](d, s.view, pods, ""))
	for _, text := range selectors {
		selector := must(labels.Parse(text))
		var got []*corev1.Pod
		for o := range s.Select(pods, "x", selector) {
			if pod := must(d.Decode(o)).(*corev1.Pod); selector.Matches(labels.Set(pod.Labels)) {
				got = append(got, pod)
			}
		}
		equal(text, got, slices.DeleteFunc(slices.Clone(all), func(p *corev1.Pod) bool { return p.Namespace != "x" || !selector.Matches(labels.Set(p.Labels)) }))
	}
	used, cpu := false, 0.0
	for _, pod := range all {
		equal("budgets", must(s.BudgetsOf(d, pod)), must(resource.BudgetsOf(d, s.view, pod)))
		used = used || pod.Spec.NodeName == "n1" && pod.Namespace == "x" && pod.Spec.ImagePullSecrets[0].Name == "o1"
		if pod.Spec.NodeName == "n1" && !wire.PodFinished(pod) {
			cpu += float64(pod.Spec.Containers[0].Resources.Requests.Cpu().MilliValue())
		}
	}
	equal("use of a Secret", s.NodeUses("n1", fsm.Key{Resource: secrets, Namespace: "x", Name: "o1"}), used)
	requested := map[corev1.ResourceName]float64{}
	s.Requested("n1", func(name corev1.ResourceName, n float64) { requested[name] = n })
	equal("requested CPU", requested["cpu"], cpu)
	q := &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "x"}, Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{
		"cpu": {}, "pods": {}, "count/pods": {}, "secrets": {}, "services.nodeports": {}, "services.loadbalancers": {}}}}
	for _, q.Spec.Scopes = range [][]corev1.ResourceQuotaScope{nil, {corev1.ResourceQuotaScopeBestEffort}} {
		equal("quota", s.CountQuota(q, time.Time{}).Status, must(resource.CountQuota(d, s.view, q, time.Time{})).Status)
	}
}
