package ingress

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
)

// The texts are also such as only an administrator would write: unsorted, with repeated items, spaces and empty lines.
func TestRereadItemsEqualAWholeParse(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pieces := []string{"a", "b", "c", "\n", "\n", " "}
	var text []string
	var items cowmap.Set[string]
	for range 5000 {
		before, old := strings.Join(text, ""), items
		at := random.IntN(len(text) + 1)
		if random.IntN(20) < len(text) {
			text = slices.Delete(text, at, min(at+2, len(text)))
		} else {
			text = slices.Insert(text, at, pieces[random.IntN(len(pieces))])
		}
		after := strings.Join(text, "")
		var changed []string
		items, changed = rereadItems(old, before, after)
		want := parseGrants(&corev1.ConfigMap{Data: map[string]string{"key": after}})["key"]
		if !maps.Equal(items.Plain(), want.Plain()) {
			t.Fatalf("from %q to %q, the items become %v", before, after, items.Plain())
		}
		slices.Sort(changed)
		if !slices.Equal(changed, slices.Sorted(cowmap.Diff(old, want, func(a, b bool) bool { return a == b }))) {
			t.Fatalf("from %q to %q, the changed items are %q", before, after, changed)
		}
	}
}
