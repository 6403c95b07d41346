package service

import (
	"encoding/json"
	"maps"
	"os"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestKeptNamesOfAnEarlierRelease resolves the members that a release has withdrawn from a lost node.
// cluster/backup/testdata/README.md describes the data.
func TestKeptNamesOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"61c4a640", "73b41a87", "42360354"} {
		text, err := os.ReadFile("../../../cluster/backup/testdata/" + commit + "/lost-slices.json")
		if err != nil {
			t.Fatal(err)
		}
		var stored discoveryv1.EndpointSliceList
		if err := json.Unmarshal(text, &stored); err != nil {
			t.Fatal(err)
		}
		member := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "member"}}
		member.Spec.ClusterIP = corev1.ClusterIPNone
		st := NewState()
		st.SetService(NameOf(member), Reduce(member, false))
		for _, slice := range stored.Items {
			st.SetSlice(NameOf(&slice), ReduceSlice(&slice))
		}
		avoided := map[string]bool{}
		for _, endpoint := range st.Names().Services[0].Endpoints {
			avoided[endpoint.Hostname] = endpoint.Avoided
		}
		if want := map[string]bool{"member-0": true, "member-1": false, "member-2": true}; !maps.Equal(avoided, want) {
			t.Errorf("%s: the names, and whether they are avoided, are %v, want %v", commit, avoided, want)
		}
	}
}
