package remove

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestFindMachine(t *testing.T) {
	node := func(name, ip string, ready corev1.ConditionStatus) corev1.Node {
		return corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: ip}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
	}
	members := []wire.Member{
		{Name: "a", ID: "a-1", Address: "10.0.0.1:9876", Healthy: true},
		{Name: "s2", ID: "s2-1", Address: "10.0.0.2:9876", Healthy: true},
		{Name: "lost", ID: "lost-1", Address: "10.0.0.3:9876"},
	}
	nodes := []corev1.Node{node("stale", "10.0.0.2", corev1.ConditionUnknown), node("a", "10.1.0.1", corev1.ConditionTrue),
		node("b", "10.0.0.2", corev1.ConditionTrue), node("heir", "10.0.0.3", corev1.ConditionTrue)}
	for known, want := range map[string][2]string{
		"a": {"a-1", "a"}, "a-1": {"a-1", "a"}, "10.1.0.1": {"a-1", "a"},
		"s2": {"s2-1", "b"}, "b": {"s2-1", "b"},
		"lost": {"lost-1", ""}, "heir": {"", "heir"}, "stale": {"", "stale"}, // addresses that were reused
		"nobody": {},
	} {
		if got := findMachine(members, nodes, []string{known}); [2]string{got.ServerID, got.Node} != want {
			t.Errorf("%s: got %+v, want %q", known, got, want)
		}
	}
}

func TestTolerance(t *testing.T) {
	up, down, joining := wire.Member{Healthy: true}, wire.Member{}, wire.Member{Healthy: true, Role: wire.RoleNonvoter}
	for _, c := range []struct {
		members     []wire.Member
		added, want int
	}{
		{[]wire.Member{up, up, up}, 0, 1}, {[]wire.Member{up, up}, 0, 0}, {[]wire.Member{up, up}, 1, 1},
		{[]wire.Member{up, down}, 0, -1}, {[]wire.Member{up, down, joining}, 0, -1}, {nil, 0, -1}, {nil, 1, 0},
	} {
		if got := tolerance(c.members, c.added); got != c.want {
			t.Errorf("%+v and %d more: got %d, want %d", c.members, c.added, got, c.want)
		}
	}
}
