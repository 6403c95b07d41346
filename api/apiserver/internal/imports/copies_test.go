package imports

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// stockOf takes NODE:ARCHITECTURE for a node without the image, and then :DIGEST and :USE for one with it.
// The node "old" has an agent of v0.11.0.
func stockOf(name, nodes string) stock {
	st := stock{copies: map[string][]holding{}}
	for text := range strings.FieldsSeq(nodes) {
		fields := strings.Split(text+"::", ":")
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fields[0]}}
		node.Status.NodeInfo.Architecture = fields[1]
		st.nodes = append(st.nodes, node)
		if fields[2] != "" {
			held := imported.Held{ID: imported.ID{Name: name, Digest: digest(fields[2])}, Use: imported.Use(fields[3])}
			if node.Name != "old" {
				held.Idle = time.Second
			}
			st.copies[name] = append(st.copies[name], holding{held, node})
		}
	}
	return st
}

func TestPlanCopy(t *testing.T) {
	d := demand{Import: imported.All("web:1@"+digest("1"), nil)[0], isNamed: true, isNeeded: true}
	for nodes, want := range map[string]string{
		"a:amd64:1 b:amd64":           "a to b",
		"a:amd64:1 b:amd64:1 c:amd64": "",
		"a:amd64:1 b:arm64":           "",
		"a:amd64:2 b:amd64":           "", // a node's claim
		"a:amd64:2 b:amd64:1":         "", // no tag moves
		"a:amd64:2 b:amd64:1 c:amd64": "b to c",
	} {
		got := ""
		if from, to := planCopy(d, stockOf("web:1", nodes), 0); to != nil {
			got = from.node.Name + " to " + to.Name
		}
		if got != want {
			t.Errorf("%s: %q, want %q", nodes, got, want)
		}
	}
	st := stockOf("web:1", "a:amd64:1 b:amd64 c:amd64")
	_, first := planCopy(d, st, 0)
	if _, second := planCopy(d, st, 1); first == second {
		t.Errorf("both attempts go to %s", first.Name)
	}
	d.isNamed = false
	if _, to := planCopy(d, st, 0); to != nil {
		t.Error("an unused image is copied")
	}
}

func TestTwoCopiesOfEachArchitectureAreKept(t *testing.T) {
	demands := map[string]demand{"web:1": {isNamed: true, isNeeded: true}}
	for nodes, want := range map[string]string{
		"a:amd64:1 b:amd64:1 c:amd64:1":                  "map[a:map[web:1:kept] b:map[web:1:kept]]",
		"a:amd64:1:unused b:amd64:1:kept c:amd64:1:kept": "map[a:map[web:1:]]",
		"old:amd64:1 b:amd64:1 c:amd64:1":                "map[b:map[web:1:kept] c:map[web:1:kept]]",
		"a:amd64:1:kept b:amd64:1:kept c:arm64:2":        "map[c:map[web:1:kept]]",
		"a:amd64:1:kept b:amd64:1:kept c:amd64:1:kept":   "map[c:map[web:1:]]",
	} {
		if got := fmt.Sprint(planUses(demands, stockOf("web:1", nodes))); got != want {
			t.Errorf("%s: %s, want %s", nodes, got, want)
		}
	}
}

func TestUnusedIsRepeated(t *testing.T) {
	const want = "map[a:map[web:1:unused]]"
	if got := fmt.Sprint(planUses(map[string]demand{"web:1": {}}, stockOf("web:1", "a:amd64:1:unused"))); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
