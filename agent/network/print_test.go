package network

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestNftPrintsTheTable, for those who look at a machine with it. Its older versions end
// themselves at what they do not understand.
//
//gate:optional the product does not need nft
func TestNftPrintsTheTable(t *testing.T) {
	testenv.Program(t, "nft")
	p := newPair(t)
	if _, _, err := p.a.AddPod(t.Context(), "local", HostPort{IP: ipOf("127.0.0.1"), Protocol: unix.IPPROTO_TCP, Port: 9090, PodPort: 8080}); err != nil {
		t.Fatal(err)
	}
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"), Sticky: true, StickySeconds: 60, ExternalLocal: true,
		Balancers: []netip.Addr{ipOf("198.51.100.7")}, Callers: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}, map[string]string{p.atA: "a", p.atB: "b"})
	dns := service.Name{Namespace: "default", Name: "dns"}
	p.SetService(dns, &service.Service{Name: dns, ClusterIP: ipOf("10.43.0.10"), Served: true, Ports: []service.Port{{Protocol: unix.IPPROTO_UDP, Port: 53}}})
	api := service.Name{Namespace: "default", Name: "kubernetes"}
	ports := []service.Port{{Protocol: unix.IPPROTO_TCP, Port: 443}}
	p.SetService(api, &service.Service{Name: api, ClusterIP: ipOf("10.43.0.1"), Ports: ports})
	p.SetSlice(api, &service.Slice{Name: api, Service: api.Name, Ports: ports, Endpoints: []service.Endpoint{{IP: ipOf("192.0.2.2"), Ready: true}}})
	rules, n := ruled{policy.NewState()}, service.Name{Namespace: "default", Name: "some"}
	p.a.UsePolicies(rules)
	rules.SetPolicy(n, &policy.Policy{Name: n, Pods: labels.Everything(),
		In: &policy.Side{Rules: []policy.Rule{{Ports: []policy.Ports{{Protocol: unix.IPPROTO_TCP, First: 1, Last: 1023}},
			Peers: []policy.Peer{{Selected: "a"}, {Block: []service.Span{{First: ipOf("10.0.0.0"), Last: ipOf("11.0.0.0")}}}}}}},
		Out: &policy.Side{Rules: []policy.Rule{{Ports: []policy.Ports{{Protocol: unix.IPPROTO_TCP, Name: "web"}}, All: "all"}}}})
	p.sync(t)
	parrot(t, p.podB, netip.AddrPortFrom(p.ipB, 5432).String())
	dial(t, p.nsA, netip.AddrPortFrom(p.ipB, 5432).String())
	tell(t, p.a, func(r *NodeRoute) { r.Epoch = "next" })
	var out []byte
	err := inNetNS(p.nsA, func() (err error) {
		out, err = exec.Command("nft", "list", "table", "ip", tableName).CombinedOutput()
		return err
	})
	if err != nil || !strings.Contains(string(out), "198.51.100.7") || !strings.Contains(string(out), "chain postrouting") || !strings.Contains(string(out), "map policy-out") {
		t.Errorf("%v\n%s", err, out)
	}
	if !strings.Contains(string(out), "chain keepalive {") {
		t.Errorf("the rules for keepalives are missing:\n%s", out)
	}
}
