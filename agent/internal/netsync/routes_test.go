package netsync

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestNextHopsOfDualStackNodes(t *testing.T) {
	node := func(ips string) *corev1.Node {
		n := &corev1.Node{Spec: corev1.NodeSpec{PodCIDR: "10.42.1.0/24", PodCIDRs: []string{"10.42.1.0/24", "fd42::/64"}}}
		for ip := range strings.FieldsSeq(ips) {
			n.Status.Addresses = append(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: ip})
		}
		return n
	}
	for _, c := range []struct{ from, to, want string }{
		{"192.0.2.1 fd00::1", "fd00::2 192.0.2.2", "[192.0.2.2 fd00::2]"},
		{"192.0.2.1", "fd00::2 192.0.2.2", "[192.0.2.2 192.0.2.2]"},
		{"fd00::1", "192.0.2.2 fd00::2", "[fd00::2 fd00::2]"},
		{"192.0.2.1 fd00::1", "fd00::2", "[fd00::2 fd00::2]"},
		{"192.0.2.1", "", "[]"},
	} {
		var hops []string
		for _, r := range RoutesTo(node(c.from), node(c.to)) {
			hops = append(hops, r.NodeIP.String())
		}
		if got := fmt.Sprint(hops); got != c.want {
			t.Errorf("from %s to %s: %s, want %s", c.from, c.to, got, c.want)
		}
	}
}
