package nodefeature

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestKindsOfAgents(t *testing.T) {
	type kind struct{ outdated, supported bool }
	outdated, supported, foreign := kind{outdated: true}, kind{supported: true}, kind{}
	for reported, want := range map[string]kind{
		"shepherd://1.37.2+shepherd":                 outdated, // v0.1.0 and v0.2.0
		"shepherd://0.3.0-0":                         outdated,
		"shepherd://0.10.0-0.20270105102457+73b41a8": outdated,
		"shepherd://0.9.0+61c4a64.dirty":             outdated,
		"shepherd://0.11.0-0.20270109021554+4236035": supported,
		"shepherd://0.11.0+4236035":                  supported,
		"shepherd://1.0.0":                           supported,
		"shepherd://simulated":                       supported,
		RuntimeVersion():                             supported,
		"containerd://0.2.9":                         foreign,
		"":                                           foreign,
	} {
		node := &corev1.Node{}
		node.Status.NodeInfo.ContainerRuntimeVersion = reported
		if got := (kind{Outdated(node), SupportedAgent(node)}); got != want {
			t.Errorf("%q: got %+v, want %+v", reported, got, want)
		}
	}
}
