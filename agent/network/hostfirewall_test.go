package network

import (
	"errors"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// Each firewall denies by default, and has one rule of the administrator against port 25.
const (
	dropPolicies = `-restore <<E
*filter
:INPUT DROP
:FORWARD DROP
:OUTPUT DROP
:DOCKER-USER -
:logging -
:empty -
-A FORWARD -j DOCKER-USER
-A FORWARD -j logging
-A FORWARD -j empty
-A DOCKER-USER -p tcp --dport 25 -j DROP
-A DOCKER-USER -j RETURN
-A logging -m limit --limit 3/min -j LOG
COMMIT
E`
	finalRejects = `-restore <<E
*filter
:rejecting -
-A INPUT -p udp -j REJECT
-A INPUT -j REJECT
-A FORWARD -p tcp --dport 25 -j DROP
-A FORWARD -m comment --comment "all else" -j rejecting
-A rejecting -j REJECT
COMMIT
E`
	zones = `nft -f - <<E
add table inet firewalld
delete table inet firewalld
table inet firewalld {
	chain public { reject with icmpx admin-prohibited; }
	chain zones { iifname { "cable", "street" } goto public; }
	chain filter_INPUT { type filter hook input priority 10; jump zones; reject; }
	chain filter_FORWARD { type filter hook forward priority 10; tcp dport 25 drop; jump zones; reject; }
}
E`
)

func openFirewall(t *testing.T, m *Manager) []FirewallChain {
	t.Helper()
	chains, err := m.SyncFirewall(t.Context())
	if err := errors.Join(err, m.SyncRules(t.Context())); err != nil {
		t.Fatal(err)
	}
	return chains
}

func blocking(chains []FirewallChain) []FirewallChain {
	return slices.DeleteFunc(chains, func(c FirewallChain) bool { return c.Cause == "" })
}

func TestHostFirewalls(t *testing.T) {
	testenv.Long(t)
	for name, f := range map[string]struct{ load, save, restore string }{
		"iptables-nft, policies":    {"iptables-nft" + dropPolicies, "iptables-nft-save", "iptables-nft-restore"},
		"iptables-nft, rejects":     {"iptables-nft" + finalRejects, "iptables-nft-save", "iptables-nft-restore"},
		"iptables-legacy, policies": {"iptables-legacy" + dropPolicies, "iptables-legacy-save", "iptables-legacy-restore"},
		"iptables-legacy, rejects":  {"iptables-legacy" + finalRejects, "iptables-legacy-save", "iptables-legacy-restore"},
		"nftables, zones":           {zones, "nft -s list table inet firewalld", "sed '1i delete table inet firewalld' | nft -f -"},
	} {
		t.Run(name, func(t *testing.T) {
			loader := strings.Fields(f.load)[0]
			testenv.Programs(t, loader, strings.TrimSuffix(loader, "-restore"), strings.Fields(f.save)[0])
			p := newPair(t)
			p.probing(t)
			names := p.answerNames(t)
			p.set(withNodePort(unix.IPPROTO_TCP), map[string]string{p.atB: "b"})
			openFirewall(t, p.a) // there is none yet
			saved := func() string {
				return regexp.MustCompile(`#.*|\[\d+:\d+\]`).ReplaceAllString(shell(t, p.nsA, f.save), "")
			}
			serveAt(t, p.street, ":80", "outside")
			var original string
			for range 2 { // the second time is a reload
				shell(t, p.nsA, f.load)
				if original = saved(); connects(p.podA, p.atB) {
					t.Fatal("the firewall blocks nothing")
				}
				for _, c := range openFirewall(t, p.a) {
					if !c.Admits || c.Cause != "" || (c.Hook == "forward") != (c.DenyRules == 1) {
						t.Fatalf("%+v\n%s", c, saved())
					}
				}
				p.allWorks(t, names)
			}
			p.nothingElsePasses(t)

			opened := saved()
			if at := strings.Index(opened, "-j logging"); at >= 0 && at < strings.Index(opened, "FORWARD -m mark") {
				t.Errorf("accepted packets are logged as blocked:\n%s", opened)
			}
			shell(t, p.nsA, f.save+" | "+f.restore)
			openFirewall(t, p.a)
			if saved() != opened {
				t.Errorf("after saving and restoring:\n%s\nwant\n%s", saved(), opened)
			}
			if err := p.a.Cleanup(t.Context()); err != nil || saved() != original {
				t.Errorf("after cleanup: %v\n%s\nwant\n%s", err, saved(), original)
			}
		})
	}
}

// allWorks tries each kind of the cluster's traffic through node a.
func (p *pair) allWorks(t *testing.T, names string) {
	t.Helper()
	second, _ := addPod(t, p.a, "second")
	for what, c := range map[string]struct {
		from netns.NsHandle
		to   string
	}{
		"pods of one node": {second, p.atA}, "to another node's pod": {p.podA, p.atB}, "from another node's pod": {p.podB, p.atA},
		"from another node": {p.nsB, p.atA}, "a health probe": {p.nsA, p.atA}, "to the outside": {p.podA, "203.0.113.9:80"},
		"a Service": {p.podA, "10.43.0.7:80"}, "a Service from the node": {p.nsA, "10.43.0.7:80"},
		"a node port": {p.street, "203.0.113.1:30080"}, "a node port on loopback": {p.nsA, "127.0.0.1:30080"},
	} {
		if _, err := ask(t, c.from, c.to); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	talk(t, p.podA, names).hears(t, names)
	talk(t, p.nsA, names).hears(t, names)
	for _, m := range []*Manager{p.a, p.b} {
		awaitProbe(t, m, "probe", func(got PeerProbe) bool { return got.Host && got.Full && got.direct })
	}
}

func (p *pair) nothingElsePasses(t *testing.T) {
	t.Helper()
	serveAt(t, p.nsA, ":22", "ssh")
	serveAt(t, p.nsB, ":22", "ssh")
	serveAt(t, p.street, ":25", "mail")
	shell(t, p.nsA, "echo 1 >/proc/sys/net/ipv4/ip_forward")
	shell(t, p.nsB, "ip route add default via 192.0.2.1")
	p.set(withNodePort(unix.IPPROTO_TCP), map[string]string{"192.0.2.1:22": "a"})
	p.sync(t)
	for what, passes := range map[string]bool{
		"outside to the host": connects(p.street, "203.0.113.1:22"), "a pod to the host": connects(p.podA, "192.0.2.1:22"),
		"a node to the host": connects(p.nsB, "192.0.2.1:22"), "outside to the host by a node port": connects(p.street, "203.0.113.1:30080"),
		"outside to a pod": connects(p.street, p.atA), "transit": connects(p.street, "192.0.2.2:22"),
		"what the administrator denies": connects(p.podA, "203.0.113.9:25"),
		"a host at its probe address":   connects(p.podA, netip.AddrPortFrom(routedAddress(p.b.v4.ipam.network()), 22).String()),
	} {
		if passes {
			t.Errorf("%s passes", what)
		}
	}
	rules, name := ruled{policy.NewState()}, service.Name{Namespace: "default", Name: "deny"}
	rules.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.Everything(), In: &policy.Side{}})
	p.a.UsePolicies(rules)
	p.sync(t)
	if connects(p.podB, p.atA) {
		t.Error("what a NetworkPolicy denies passes")
	}
}

// TestFirewallLeftAlone: the setting removes the agent's rules, and the remedies work as printed.
func TestFirewallLeftAlone(t *testing.T) {
	testenv.Programs(t, "nft", "iptables-nft", "iptables-nft-restore")
	testenv.Programs(t, "iptables-legacy", "iptables-legacy-restore")
	p := newPair(t)
	for _, load := range []string{"iptables-nft" + dropPolicies, "iptables-legacy" + dropPolicies, zones} {
		shell(t, p.nsA, load)
	}
	openFirewall(t, p.a)
	p.a.cfg.LeaveFirewall = true
	closed := blocking(openFirewall(t, p.a))
	if len(closed) != 8 || connects(p.podA, p.atB) {
		t.Fatalf("closed: %+v", closed)
	}
	for _, c := range closed {
		_, command, _ := strings.Cut(c.Remedy, ": ")
		shell(t, p.nsA, strings.Replace(command, "iptables ", "iptables-nft ", 1))
	}
	if closed = blocking(openFirewall(t, p.a)); len(closed) != 0 {
		t.Fatalf("still closed: %+v", closed)
	}
	if _, err := ask(t, p.podA, p.atB); err != nil {
		t.Error(err)
	}
}

func TestFirewallThatCannotBeEdited(t *testing.T) {
	p := newPair(t)
	owner := nft.NewWriter("firewalld", int(p.nsA))
	_, err := owner.Sync(&nft.Table{Chains: []nft.Chain{{Name: "filter_FORWARD", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_FORWARD},
		Rules: []nft.Rule{{&expr.Verdict{Kind: expr.VerdictDrop}}}}}})
	if err != nil {
		t.Fatal(err)
	}
	defer owner.Close()
	if !owner.Owned() {
		t.Skip("needs Linux 6.9")
	}
	if closed := blocking(openFirewall(t, p.a)); len(closed) != 1 || !strings.Contains(closed[0].Remedy, "NftablesTableOwner=no") {
		t.Errorf("closed: %+v", closed)
	}
}
