package scheduler

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func inZone(zone string) func(*corev1.Node) {
	return func(n *corev1.Node) { n.Labels["zone"], n.Labels[corev1.LabelTopologyZone] = zone, zone }
}

func in(namespace string) func(*corev1.Pod) { return func(p *corev1.Pod) { p.Namespace = namespace } }

func labelled(pairs ...string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Labels = map[string]string{}
		for i := 0; i < len(pairs); i += 2 {
			p.Labels[pairs[i]] = pairs[i+1]
		}
	}
}

func app(name string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
}

func affinityOf(p *corev1.Pod) *corev1.Affinity {
	if p.Spec.Affinity == nil {
		p.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{}, PodAntiAffinity: &corev1.PodAntiAffinity{}}
	}
	return p.Spec.Affinity
}

func near(term corev1.PodAffinityTerm) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		a := affinityOf(p).PodAffinity
		a.RequiredDuringSchedulingIgnoredDuringExecution = append(a.RequiredDuringSchedulingIgnoredDuringExecution, term)
	}
}

func far(term corev1.PodAffinityTerm) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		a := affinityOf(p).PodAntiAffinity
		a.RequiredDuringSchedulingIgnoredDuringExecution = append(a.RequiredDuringSchedulingIgnoredDuringExecution, term)
	}
}

func byZone(selector *metav1.LabelSelector) corev1.PodAffinityTerm {
	return corev1.PodAffinityTerm{LabelSelector: selector, TopologyKey: "zone"}
}

func spreading(c corev1.TopologySpreadConstraint) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.TopologySpreadConstraints = append(p.Spec.TopologySpreadConstraints, c)
	}
}

// place returns the node that a new state gives the pod, or why there is none.
func place(t *testing.T, c Cluster, pod *corev1.Pod) string {
	t.Helper()
	node, err := New(c).Place(pod, rand.New(rand.NewPCG(1, 1)))
	var fit *FitError
	if errors.As(err, &fit) {
		return fit.Error()
	}
	if err != nil {
		t.Fatal(err)
	}
	return node.Name
}

func TestPodAffinity(t *testing.T) {
	nodes := []*corev1.Node{testNode("a", inZone("1")), testNode("b", inZone("2")), testNode("c")}
	db := testPod(in("shop"), labelled("app", "db"), on("b"))
	namespaces := map[string]labels.Set{"shop": {"team": "sales"}, "else": {}}
	const notNear3 = "0/3 nodes are available: 3 node(s) didn't match pod affinity rules."
	elsewhere := byZone(app("db"))
	elsewhere.Namespaces = []string{"shop"}
	byTeam := byZone(app("db"))
	byTeam.NamespaceSelector = &metav1.LabelSelector{MatchLabels: map[string]string{"team": "sales"}}
	for _, test := range []struct {
		name string
		pod  *corev1.Pod
		want string
	}{
		{"in the same zone", testPod(in("shop"), near(byZone(app("db")))), "b"},
		{"of another namespace", testPod(in("else"), near(byZone(app("db")))), notNear3},
		{"of a namespace by name", testPod(in("else"), near(elsewhere)), "b"},
		{"of a namespace by its labels", testPod(in("else"), near(byTeam)), "b"},
		{"that are not there", testPod(in("shop"), near(byZone(app("cache")))), notNear3},
		{"without a selector", testPod(in("shop"), near(byZone(nil))), notNear3},
		{"the first of its kind, in a zone", testPod(in("shop"), labelled("app", "cache"), near(byZone(app("cache"))), selecting("name", "a")), "a"},
		{"the first of its kind, outside of all zones", testPod(in("shop"), labelled("app", "cache"), near(byZone(app("cache"))), selecting("name", "c")),
			"0/3 nodes are available: 1 node(s) didn't match pod affinity rules, 2 node(s) didn't match Pod's node affinity/selector."},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{db}, Namespaces: namespaces}, test.pod); got != test.want {
				t.Errorf("got  %s\nwant %s", got, test.want)
			}
		})
	}
}

func TestPodAntiAffinity(t *testing.T) {
	nodes := []*corev1.Node{testNode("a", inZone("1")), testNode("b", inZone("2"))}
	loner := testPod(labelled("app", "db"), far(byZone(app("db"))))
	s := New(Cluster{Nodes: nodes})
	random := rand.New(rand.NewPCG(1, 1))
	got := map[string]bool{}
	for range 2 {
		node, err := s.Place(loner, random)
		if err != nil {
			t.Fatal(err)
		}
		got[node.Name] = true
	}
	if len(got) != 2 {
		t.Errorf("two pods that want to be alone went to %v", got)
	}
	if _, err := s.Place(loner, random); err == nil || err.Error() != "0/2 nodes are available: 2 node(s) didn't match pod anti-affinity rules." {
		t.Errorf("a third one: %v", err)
	}
	if _, err := s.Place(testPod(labelled("app", "db")), random); err == nil || err.Error() != "0/2 nodes are available: 2 node(s) didn't satisfy existing pods anti-affinity rules." {
		t.Errorf("one that minds nobody, but that the others mind: %v", err)
	}
	if _, err := s.Place(testPod(labelled("app", "web")), random); err != nil {
		t.Errorf("one that nobody minds: %v", err)
	}
}

func TestMatchLabelKeysTellRevisionsApart(t *testing.T) {
	nodes := []*corev1.Node{testNode("a", inZone("1"))}
	old := testPod(on("a"), labelled("app", "db", "rev", "1"))
	term := byZone(app("db"))
	next := testPod(labelled("app", "db", "rev", "2"), far(term))
	if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{old}}, next); got == "a" {
		t.Error("it was placed beside a pod of its application")
	}
	term.MatchLabelKeys = []string{"rev", "absent"}
	next = testPod(labelled("app", "db", "rev", "2"), far(term))
	if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{old}}, next); got != "a" {
		t.Errorf("a pod of another revision kept it off: %s", got)
	}
	term.MatchLabelKeys, term.MismatchLabelKeys = nil, []string{"rev"}
	next = testPod(labelled("app", "db", "rev", "1"), far(term))
	if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{old}}, next); got != "a" {
		t.Errorf("a pod of the same revision kept it off: %s", got)
	}
}

func TestPreferredPodAffinity(t *testing.T) {
	nodes := []*corev1.Node{testNode("a", inZone("1")), testNode("b", inZone("2"))}
	db := testPod(on("b"), labelled("app", "db"), asking("1", "1Gi"))
	wish := []corev1.WeightedPodAffinityTerm{{Weight: 10, PodAffinityTerm: byZone(app("db"))}}
	toward := testPod(func(p *corev1.Pod) {
		affinityOf(p).PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution = wish
	})
	away := testPod(func(p *corev1.Pod) {
		affinityOf(p).PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution = wish
	}, selecting("name", "b"))
	if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{db}}, toward); got != "b" {
		t.Errorf("a pod that prefers the fuller node for its neighbour went to %s", got)
	}
	if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{db}}, away); got != "b" {
		t.Errorf("a wish kept a pod from its only node: %s", got)
	}
	away.Spec.NodeSelector = nil
	nodes[0].Status.Allocatable = nodes[1].Status.Allocatable.DeepCopy()
	if got := place(t, Cluster{Nodes: nodes, Pods: []*corev1.Pod{db, testPod(on("a"), asking("1900m", "3Gi"))}}, away); got != "a" {
		t.Errorf("a pod that prefers to be far from its neighbour went to %s", got)
	}
}

// The preferred terms of existing pods affect a new pod that has none itself.
func TestPreferencesOfExistingPods(t *testing.T) {
	nodes := []*corev1.Node{testNode("a", inZone("1")), testNode("b", inZone("2"))}
	term := byZone(app("web"))
	term.NamespaceSelector = &metav1.LabelSelector{}
	wish := []corev1.WeightedPodAffinityTerm{{Weight: 10, PodAffinityTerm: term}}
	toward := testPod(in("shop"), on("b"), asking("1", "1Gi"), func(p *corev1.Pod) {
		affinityOf(p).PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution = wish
	})
	away := testPod(in("shop"), on("b"), func(p *corev1.Pod) {
		affinityOf(p).PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution = wish
	})
	full := testPod(on("a"), asking("1", "1Gi"))
	for _, test := range []struct {
		name   string
		placed []*corev1.Pod
		pod    *corev1.Pod
		want   string
	}{
		{"wanted near", []*corev1.Pod{toward}, testPod(in("shop"), labelled("app", "web")), "b"},
		{"wanted far", []*corev1.Pod{away, full}, testPod(in("shop"), labelled("app", "web")), "a"},
		{"not meant", []*corev1.Pod{toward}, testPod(in("shop"), labelled("app", "db")), "a"},
		{"of another namespace", []*corev1.Pod{toward}, testPod(in("else"), labelled("app", "web")), "a"},
	} {
		c := Cluster{Nodes: nodes, Pods: test.placed, Namespaces: map[string]labels.Set{"shop": {}, "else": {}}}
		if got := place(t, c, test.pod); got != test.want {
			t.Errorf("%s: placed on %s, want %s", test.name, got, test.want)
		}
	}
}

func TestTopologySpread(t *testing.T) {
	zones := []*corev1.Node{testNode("a", inZone("1")), testNode("b", inZone("2")), testNode("c", inZone("3"), tainted("gpu", "", corev1.TaintEffectNoSchedule))}
	two := []*corev1.Pod{testPod(on("a"), labelled("app", "web")), testPod(on("b"), labelled("app", "web"))}
	hard := corev1.TopologySpreadConstraint{MaxSkew: 1, TopologyKey: "zone", WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: app("web")}
	honour, ignore, three := corev1.NodeInclusionPolicyHonor, corev1.NodeInclusionPolicyIgnore, int32(3)
	with := func(change func(*corev1.TopologySpreadConstraint)) corev1.TopologySpreadConstraint {
		c := hard
		change(&c)
		return c
	}
	const full = "0/3 nodes are available: 1 node(s) had untolerated taint {gpu: }, 2 node(s) didn't match pod topology spread constraints."
	web := labelled("app", "web")
	for _, test := range []struct {
		name string
		pod  *corev1.Pod
		fits bool
	}{
		{"a tainted zone counts as empty", testPod(web, spreading(hard)), false},
		{"unless taints are honoured", testPod(web, spreading(with(func(c *corev1.TopologySpreadConstraint) { c.NodeTaintsPolicy = &honour }))), true},
		{"a larger skew", testPod(web, spreading(with(func(c *corev1.TopologySpreadConstraint) { c.MaxSkew = 2 }))), true},
		{"only a wish", testPod(web, spreading(with(func(c *corev1.TopologySpreadConstraint) { c.WhenUnsatisfiable = corev1.ScheduleAnyway }))), true},
		{"pods that are not counted themselves", testPod(spreading(hard)), true},
		{"an empty selector counts all pods", testPod(spreading(with(func(c *corev1.TopologySpreadConstraint) {
			c.LabelSelector = &metav1.LabelSelector{}
		}))), false},
		{"a missing one counts none", testPod(web, spreading(with(func(c *corev1.TopologySpreadConstraint) { c.LabelSelector = nil }))), true},
		{"zones that the pod does not select do not count", testPod(web, spreading(hard), requiring(corev1.NodeSelectorOpIn, "a", "b")), true},
		{"unless node affinity is ignored", testPod(web, requiring(corev1.NodeSelectorOpIn, "a", "b"),
			spreading(with(func(c *corev1.TopologySpreadConstraint) { c.NodeAffinityPolicy = &ignore }))), false},
		{"too few domains", testPod(web, requiring(corev1.NodeSelectorOpIn, "a", "b"),
			spreading(with(func(c *corev1.TopologySpreadConstraint) { c.MinDomains = &three }))), false},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := place(t, Cluster{Nodes: zones, Pods: two}, test.pod)
			if fits := got == "a" || got == "b"; fits != test.fits {
				t.Errorf("got %s", got)
			}
		})
	}
	if got := place(t, Cluster{Nodes: zones, Pods: two}, testPod(web, spreading(hard))); got != full {
		t.Errorf("got  %s\nwant %s", got, full)
	}
	if got := place(t, Cluster{Nodes: []*corev1.Node{testNode("a")}}, testPod(web, spreading(hard))); got !=
		"0/1 nodes are available: 1 node(s) didn't match pod topology spread constraints (missing required label)." {
		t.Errorf("no node has the label: %s", got)
	}
}

func TestSoftSpreadEvensOut(t *testing.T) {
	var nodes []*corev1.Node
	for i := range 8 {
		nodes = append(nodes, testNode(fmt.Sprint(i), inZone(fmt.Sprint(min(i, 2))))) // six of them are in one zone
	}
	s, random, got := New(Cluster{Nodes: nodes}), rand.New(rand.NewPCG(1, 1)), map[string]int{}
	pod := testPod(labelled("app", "web"), spreading(corev1.TopologySpreadConstraint{
		MaxSkew: 1, TopologyKey: "zone", WhenUnsatisfiable: corev1.ScheduleAnyway, LabelSelector: app("web")}))
	for range 9 {
		node, err := s.Place(pod, random)
		if err != nil {
			t.Fatal(err)
		}
		got[node.Labels["zone"]]++
	}
	if got["0"] != 3 || got["1"] != 3 || got["2"] != 3 {
		t.Errorf("pods by zone: %v", got)
	}
}
