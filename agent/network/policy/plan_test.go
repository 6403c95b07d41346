package policy

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/api/wire"
)

type packet = Connection

// passes carries the plan's rules out.
func (p *Plan) passes(t *testing.T, c Connection) bool {
	t.Helper()
	ok, err := p.Passes(c)
	if err != nil {
		t.Fatal(err)
	}
	return ok
}

// pods of one node: web and db of namespace shop, one of another namespace.
var pods = []Pod{
	{Namespace: "shop", Labels: labels.Set{"app": "web"}, IP: ip("10.42.1.2"), Ports: []service.Port{{Name: "http", Protocol: unix.IPPROTO_TCP, Port: 8080}}},
	{Namespace: "shop", Labels: labels.Set{"app": "db"}, IP: ip("10.42.1.3"), Ports: []service.Port{{Name: "http", Protocol: unix.IPPROTO_TCP, Port: 9090}}},
	{Namespace: "other", Labels: labels.Set{"app": "web"}, IP: ip("10.42.1.4")},
}

func ip(text string) netip.Addr { return netip.MustParseAddr(text) }

// world has the policies of a text, and the peers that the leader finds for them.
func world(t *testing.T, text string, peers map[string][]string) *State {
	t.Helper()
	st := NewState()
	for _, doc := range strings.Split(text, "---") {
		var o networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte(doc), &o.Spec); err != nil {
			t.Fatal(err)
		}
		o.Namespace, o.Name = "shop", "p"+doc[:min(len(doc), 40)]
		p, err := Reduce(&o)
		if err != nil {
			t.Fatal(err)
		}
		st.SetPolicy(p.Name, p)
	}
	for selector, addresses := range peers {
		var peer networkingv1.NetworkPolicyPeer
		if err := yaml.UnmarshalStrict([]byte(selector), &peer); err != nil {
			t.Fatal(err)
		}
		hash, err := wire.PolicyPeers(&peer)
		if err != nil {
			t.Fatal(err)
		}
		name, protocol, number := "metrics", networkingv1.NetworkPolicyPort{}.Protocol, int32(9100)
		slice := &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Namespace: "shop", Name: hash, Labels: map[string]string{wire.LabelPolicyPeers: hash}},
			AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &name, Protocol: protocol, Port: &number}},
		}
		for _, a := range addresses {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{a}})
		}
		r := ReducePeers(slice)
		st.SetPeers(r.Name, r)
	}
	return st
}

func TestPolicies(t *testing.T) {
	const tcp, udp = unix.IPPROTO_TCP, unix.IPPROTO_UDP
	db := map[string][]string{"podSelector: {matchLabels: {app: db}}": {"10.42.1.3", "10.42.2.3"}}
	for _, c := range []struct {
		name, policies string
		peers          map[string][]string
		pass, deny     []packet
	}{
		{"nobody may come", "podSelector: {matchLabels: {app: web}}\npolicyTypes: [Ingress]", nil,
			[]packet{{From: ip("10.42.1.2"), To: ip("10.42.1.3"), Protocol: tcp, Port: 80}, {From: ip("10.42.2.2"), To: ip("10.42.1.4"), Protocol: tcp, Port: 80}},
			[]packet{{From: ip("10.42.1.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 80}, {From: ip("192.0.2.1"), To: ip("10.42.1.2"), Protocol: udp, Port: 80}}},
		{"nobody may go", "podSelector: {}\npolicyTypes: [Egress]", nil,
			[]packet{{From: ip("10.42.1.4"), To: ip("10.42.1.2"), Protocol: tcp, Port: 80}},
			[]packet{{From: ip("10.42.1.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 80}, {From: ip("10.42.1.3"), To: ip("192.0.2.1"), Protocol: tcp, Port: 80}}},
		{"an empty rule is everybody", "podSelector: {}\npolicyTypes: [Ingress]\ningress: [{}]", nil,
			[]packet{{From: ip("192.0.2.1"), To: ip("10.42.1.2"), Protocol: tcp, Port: 80}}, nil},
		{"selected peers, at one port", `
podSelector: {matchLabels: {app: web}}
policyTypes: [Ingress]
ingress: [{from: [{podSelector: {matchLabels: {app: db}}}], ports: [{port: 8080, protocol: TCP}]}]`, db,
			[]packet{{From: ip("10.42.1.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 8080}, {From: ip("10.42.2.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 8080}},
			[]packet{{From: ip("10.42.1.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 8081}, {From: ip("10.42.1.3"), To: ip("10.42.1.2"), Protocol: udp, Port: 8080}, {From: ip("10.42.1.4"), To: ip("10.42.1.2"), Protocol: tcp, Port: 8080}}},
		{"peers on other nodes that are not known yet", `
podSelector: {}
policyTypes: [Ingress]
ingress: [{from: [{podSelector: {matchLabels: {app: db}}}]}]`, nil,
			nil, []packet{{From: ip("10.42.2.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 8080}}},
		{"a port by its name is each pod's own", `
podSelector: {}
policyTypes: [Ingress]
ingress: [{ports: [{port: http}]}]`, nil,
			[]packet{{From: ip("192.0.2.1"), To: ip("10.42.1.2"), Protocol: tcp, Port: 8080}, {From: ip("192.0.2.1"), To: ip("10.42.1.3"), Protocol: tcp, Port: 9090}},
			[]packet{{From: ip("192.0.2.1"), To: ip("10.42.1.2"), Protocol: tcp, Port: 9090}, {From: ip("192.0.2.1"), To: ip("10.42.1.3"), Protocol: tcp, Port: 8080}}},
		{"to a port that has a name there", `
podSelector: {matchLabels: {app: web}}
policyTypes: [Egress]
egress: [{to: [{podSelector: {matchLabels: {app: db}}}], ports: [{port: metrics}]}]`, db,
			[]packet{{From: ip("10.42.1.2"), To: ip("10.42.2.3"), Protocol: tcp, Port: 9100}},
			[]packet{{From: ip("10.42.1.2"), To: ip("10.42.2.3"), Protocol: tcp, Port: 80}, {From: ip("10.42.1.2"), To: ip("10.42.2.4"), Protocol: tcp, Port: 9100}}},
		{"to a port with a name, wherever", `
podSelector: {matchLabels: {app: web}}
policyTypes: [Egress]
egress: [{ports: [{port: metrics}]}]`, map[string][]string{"{podSelector: {}, namespaceSelector: {}}": {"10.42.2.9"}},
			[]packet{{From: ip("10.42.1.2"), To: ip("10.42.2.9"), Protocol: tcp, Port: 9100}}, []packet{{From: ip("10.42.1.2"), To: ip("10.42.2.8"), Protocol: tcp, Port: 9100}}},
		{"a block with a hole, and a range of ports", `
podSelector: {matchLabels: {app: web}}
policyTypes: [Egress]
egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.0/30, 192.0.2.128/25]}}], ports: [{port: 100, endPort: 200}]}]`, nil,
			[]packet{{From: ip("10.42.1.2"), To: ip("192.0.2.4"), Protocol: tcp, Port: 100}, {From: ip("10.42.1.2"), To: ip("192.0.2.127"), Protocol: tcp, Port: 200}},
			[]packet{{From: ip("10.42.1.2"), To: ip("192.0.2.3"), Protocol: tcp, Port: 150}, {From: ip("10.42.1.2"), To: ip("192.0.2.128"), Protocol: tcp, Port: 150},
				{From: ip("10.42.1.2"), To: ip("192.0.2.4"), Protocol: tcp, Port: 99}, {From: ip("10.42.1.2"), To: ip("192.0.2.4"), Protocol: tcp, Port: 201}, {From: ip("10.42.1.2"), To: ip("192.0.3.4"), Protocol: tcp, Port: 150}}},
		{"both sides have to agree", `
podSelector: {matchLabels: {app: web}}
policyTypes: [Egress]
egress: [{}]
---
podSelector: {matchLabels: {app: db}}
policyTypes: [Ingress]`, nil,
			[]packet{{From: ip("10.42.1.2"), To: ip("10.42.1.4"), Protocol: tcp, Port: 80}}, []packet{{From: ip("10.42.1.2"), To: ip("10.42.1.3"), Protocol: tcp, Port: 80}}},
		{"one of several policies is enough", `
podSelector: {}
policyTypes: [Ingress]
---
podSelector: {matchLabels: {app: db}}
policyTypes: [Ingress]
ingress: [{ports: [{port: 5432}]}]`, nil,
			[]packet{{From: ip("10.42.1.2"), To: ip("10.42.1.3"), Protocol: tcp, Port: 5432}}, []packet{{From: ip("10.42.1.2"), To: ip("10.42.1.3"), Protocol: tcp, Port: 5433}, {From: ip("10.42.1.3"), To: ip("10.42.1.2"), Protocol: tcp, Port: 5432}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan := Make(world(t, c.policies, c.peers), pods)
			for _, pkt := range c.pass {
				if !plan.passes(t, pkt) {
					t.Errorf("%v does not pass", pkt)
				}
			}
			for _, pkt := range c.deny {
				if plan.passes(t, pkt) {
					t.Errorf("%v passes", pkt)
				}
			}
			if again := Make(world(t, c.policies, c.peers), pods); !reflect.DeepEqual(plan, again) {
				t.Error("the same state makes another plan")
			}
		})
	}
}

// TestManyBlocksAreOneQuestion: each packet is asked about, and lists of blocks are long.
func TestManyBlocksAreOneQuestion(t *testing.T) {
	blocks := "{ipBlock: {cidr: '2001:db8::/32'}}, {ipBlock: {cidr: 198.51.100.0/24}}, {ipBlock: {cidr: 198.51.100.8/30}}, {ipBlock: {cidr: 255.255.255.0/24}}"
	for i := range 250 {
		blocks += fmt.Sprintf(", {ipBlock: {cidr: 203.0.%d.0/25}}", i)
	}
	plan := Make(world(t, "podSelector: {matchLabels: {app: web}}\npolicyTypes: [Ingress]\ningress: [{from: ["+blocks+"]}]", nil), pods)
	for from, want := range map[string]bool{
		"198.51.100.0": true, "198.51.100.9": true, "198.51.100.255": true, "198.51.101.0": false, "255.255.255.255": true,
		"203.0.0.127": true, "203.0.0.128": false, "203.0.249.0": true, "203.0.250.0": false,
	} {
		if got := plan.passes(t, packet{From: ip(from), To: ip("10.42.1.2"), Protocol: unix.IPPROTO_TCP, Port: 80}); got != want {
			t.Errorf("from %s passes: %v", from, got)
		}
	}
	for _, c := range plan.Chains {
		if len(c.Rules) > 5 {
			t.Errorf("chain %s has %d rules", c.Name, len(c.Rules))
		}
	}
}

func TestNoPolicyNoRules(t *testing.T) {
	st := world(t, "podSelector: {matchLabels: {app: none}}\npolicyTypes: [Ingress]", nil)
	if p := Make(st, pods); !reflect.DeepEqual(p, &Plan{}) {
		t.Errorf("rules for nobody: %+v", p)
	}
}

// TestNewPodIsAPeerAtOnce: a pod calls its neighbour on the node before the leader has listed it as a peer.
func TestNewPodIsAPeerAtOnce(t *testing.T) {
	for peer, want := range map[string]bool{
		`{podSelector: {matchLabels: {app: web}}}`:                        true,
		`{podSelector: {matchLabels: {app: other}}}`:                      false,
		`{podSelector: {matchLabels: {app: web}}, namespaceSelector: {}}`: false, // the node does not know the labels of namespaces
	} {
		plan := Make(world(t, `{podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress], ingress: [{from: [`+peer+`]}]}`, nil), pods)
		for from, want := range map[string]bool{"10.42.1.2": want, "10.42.1.4": false} {
			if got := plan.passes(t, packet{From: ip(from), To: ip("10.42.1.3"), Protocol: unix.IPPROTO_TCP, Port: 9090}); got != want {
				t.Errorf("peer %s: from %s passes: %v", peer, from, got)
			}
		}
	}
}
