package policy

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// A policy says the same of the node's own proxy and of another node's, and admits nobody else for it.
func TestPoliciesNameTheProxy(t *testing.T) {
	const system, name = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}", "podSelector: {matchLabels: {app.kubernetes.io/name: shepherd-ingress}}"
	pod, own, remote, node := netip.MustParseAddr("10.42.0.2"), netip.MustParseAddr("10.42.0.255"), netip.MustParseAddr("10.42.1.255"), netip.MustParseAddr("192.0.2.1")
	for rules, want := range map[string]bool{
		"[]": false,
		"[{from: [{" + system + ", " + name + "}]}]":                        true,
		"[{from: [{" + system + ", " + name + "}], ports: [{port: 80}]}]":   true,
		"[{from: [{" + system + ", " + name + "}], ports: [{port: 81}]}]":   false,
		"[{from: [{namespaceSelector: {}}]}]":                               true,
		"[{from: [{" + name + "}]}]":                                        false, // pods of the policy's own namespace
		"[{from: [{" + system + ", podSelector: {matchLabels: {a: b}}}]}]":  false,
		"[{from: [{ipBlock: {cidr: 10.42.0.0/16}}]}]":                       true,
		"[{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.42.0.0/16]}}]}]": false,
	} {
		var o networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte("{metadata: {namespace: shop}, spec: {policyTypes: [Ingress], ingress: "+rules+"}}"), &o); err != nil {
			t.Fatal(err)
		}
		p, err := Reduce(&o)
		if err != nil {
			t.Fatal(err)
		}
		state := NewState()
		state.SetPolicy(p.Name, p)
		state.SetProxy(nft.IPv4, own)
		plan := Make(state, []Pod{{UID: "a", Namespace: "shop", IP: pod}})
		plan.Sets = append(plan.Sets, nft.Set{Name: SetProxies, Key: []nft.Type{nft.Address}, Elements: []nft.Element{nft.At(remote).Element()}})
		passes := func(rules []nft.Rule, from netip.Addr) bool {
			ok, err := (&Plan{Sets: plan.Sets, Chains: plan.Chains, Rules: rules}).Passes(Connection{From: from, To: pod, Protocol: unix.IPPROTO_TCP, Port: 80})
			if err != nil {
				t.Fatal(err)
			}
			return ok
		}
		if local, far, other := passes(plan.ProxyRules, node), passes(plan.Rules, remote), passes(plan.Rules, node); local != want || far != want || other {
			t.Errorf("%s admits the own proxy: %v, another: %v, a node: %v", rules, local, far, other)
		}
	}
}
