package service

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

func ip(text string) netip.Addr { return netip.MustParseAddr(text) }

// text shows where the frontends of a plan lead, one a line.
func text(p *Plan) string {
	var out strings.Builder
	for name, set := range map[string][]nft.Element{"": p.Fronts, "inside ": p.Inside} {
		for _, e := range set {
			chain, _, _ := strings.Cut(string(e.Data[:]), "\x00")
			fmt.Fprintf(&out, "%s%s/%d %s", name, netip.AddrPortFrom(netip.AddrFrom4([4]byte(e.Key[:4])), binary.BigEndian.Uint16(e.Key[8:])), e.Key[4], chain)
			if strings.Contains(chain, "same-") { // see TestClientsStay
				fmt.Fprintln(&out)
				continue
			}
			for _, t := range p.Endpoints {
				if n := binary.NativeEndian.Uint32(t.Key[12:]); [12]byte(t.Key[:]) == [12]byte(e.Key[:]) && (n >= insideSlots) == (name != "") {
					fmt.Fprintf(&out, " %s", netip.AddrPortFrom(netip.AddrFrom4([4]byte(t.Data[:4])), binary.BigEndian.Uint16(t.Data[4:])))
				}
			}
			fmt.Fprintln(&out)
		}
	}
	const frontBytes = 12
	var front [frontBytes]byte
	for _, e := range p.Strangers {
		if [frontBytes]byte(e.Key[:]) != front {
			front = [frontBytes]byte(e.Key[:])
			fmt.Fprintf(&out, "\n%s/%d not", netip.AddrPortFrom(netip.AddrFrom4([4]byte(e.Key[:4])), binary.BigEndian.Uint16(e.Key[8:])), e.Key[4])
		}
		fmt.Fprintf(&out, " %s-%s", netip.AddrFrom4([4]byte(e.Key[frontBytes:])), netip.AddrFrom4([4]byte(e.Data[:4])))
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	slices.Sort(lines)
	return strings.TrimSpace(strings.Join(lines, "\n"))
}

func TestPlan(t *testing.T) {
	web := Port{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}
	base := Service{Name: Name{"d", "web"}, ClusterIP: ip("10.43.0.7"), Ports: []Port{web}}
	ready := func(address, node string) Endpoint { return Endpoint{IP: ip(address), Node: node, Ready: true} }
	leaving := func(address, node string) Endpoint { return Endpoint{IP: ip(address), Node: node, Leaving: true} }
	node := Node{Name: "a", Addresses: []netip.Addr{ip("192.0.2.1")}}
	for _, c := range []struct {
		name      string
		change    func(*Service, *Node)
		endpoints []Endpoint
		want      string
	}{
		{"nobody is there", nil, nil, `
10.43.0.7:80/6 refuse
192.0.2.1:30080/6 refuse`},
		{"each endpoint once", nil, []Endpoint{ready("10.42.1.2", "a"), ready("10.42.2.2", "b"), ready("10.42.1.2", "a")}, `
10.43.0.7:80/6 any-2 10.42.1.2:8080 10.42.2.2:8080
192.0.2.1:30080/6 any-2 10.42.1.2:8080 10.42.2.2:8080`},
		{"the last ones serve while they end", nil, []Endpoint{leaving("10.42.1.2", "a")}, `
10.43.0.7:80/6 any-1 10.42.1.2:8080
192.0.2.1:30080/6 any-1 10.42.1.2:8080`},
		{"no longer than others are ready", nil, []Endpoint{leaving("10.42.1.2", "a"), ready("10.42.2.2", "b")}, `
10.43.0.7:80/6 any-1 10.42.2.2:8080
192.0.2.1:30080/6 any-1 10.42.2.2:8080`},
		{"a lost node is left out", func(_ *Service, n *Node) { n.Lost = map[string]bool{"b": true} },
			[]Endpoint{ready("10.42.1.2", "a"), ready("10.42.2.2", "b")}, `
10.43.0.7:80/6 any-1 10.42.1.2:8080
192.0.2.1:30080/6 any-1 10.42.1.2:8080`},
		{"unless nobody else is there", func(_ *Service, n *Node) { n.Lost = map[string]bool{"b": true} },
			[]Endpoint{ready("10.42.2.2", "b")}, `
10.43.0.7:80/6 any-1 10.42.2.2:8080
192.0.2.1:30080/6 any-1 10.42.2.2:8080`},
		{"inside only to the node's own", func(s *Service, _ *Node) { s.InternalLocal = true },
			[]Endpoint{ready("10.42.1.2", "a"), ready("10.42.2.2", "b")}, `
10.43.0.7:80/6 any-1 10.42.1.2:8080
192.0.2.1:30080/6 any-2 10.42.1.2:8080 10.42.2.2:8080`},
		{"from outside only to the node's own", func(s *Service, _ *Node) { s.ExternalLocal = true },
			[]Endpoint{ready("10.42.2.2", "b")}, `
10.43.0.7:80/6 any-1 10.42.2.2:8080
192.0.2.1:30080/6 refuse
inside 192.0.2.1:30080/6 in-any-1 10.42.2.2:8080`},
		{"sticky", func(s *Service, _ *Node) { s.Sticky = true },
			[]Endpoint{ready("10.42.1.2", "a"), ready("10.42.2.2", "b")}, `
10.43.0.7:80/6 same-64
192.0.2.1:30080/6 same-64`},
		{"external addresses, none of them a cluster IP", func(s *Service, _ *Node) {
			s.External, s.Balancers = []netip.Addr{ip("10.43.0.7"), ip("198.51.100.7")}, []netip.Addr{ip("198.51.100.8")}
			s.Ports[0].NodePort = 0
		}, []Endpoint{ready("10.42.1.2", "a")}, `
10.43.0.7:80/6 any-1 10.42.1.2:8080
198.51.100.7:80/6 any-1 10.42.1.2:8080
198.51.100.8:80/6 any-1 10.42.1.2:8080`},
		{"a load balancer for some callers", func(s *Service, n *Node) {
			s.Balancers, s.Callers = []netip.Addr{ip("192.0.2.1"), ip("198.51.100.8")}, parseSourceRanges([]string{" 010.0.0.0/8", "10.1.0.0/16", "203.0.113.9/24", "fd00::/8"})
		}, []Endpoint{ready("10.42.1.2", "a")}, `
10.43.0.7:80/6 any-1 10.42.1.2:8080
192.0.2.1:30080/6 any-1 10.42.1.2:8080
192.0.2.1:30080/6 not 0.0.0.0-9.255.255.255 11.0.0.0-203.0.112.255 203.0.114.0-255.255.255.255
192.0.2.1:80/6 any-1 10.42.1.2:8080
192.0.2.1:80/6 not 0.0.0.0-9.255.255.255 11.0.0.0-203.0.112.255 203.0.114.0-255.255.255.255
198.51.100.8:80/6 any-1 10.42.1.2:8080
198.51.100.8:80/6 not 0.0.0.0-9.255.255.255 11.0.0.0-203.0.112.255 203.0.114.0-255.255.255.255`},
		{"its holder calls from its address", func(s *Service, n *Node) {
			s.Balancers, s.Callers, s.Ports[0].NodePort = []netip.Addr{ip("198.51.100.8")}, parseSourceRanges([]string{"192.0.2.0/24"}), 0
		}, nil, `
10.43.0.7:80/6 refuse
198.51.100.8:80/6 not 0.0.0.0-192.0.1.255 192.0.3.0-198.51.100.7 198.51.100.9-255.255.255.255
198.51.100.8:80/6 refuse`},
		{"a load balancer for everybody", func(s *Service, n *Node) {
			s.Balancers, s.Callers, s.Ports[0].NodePort = []netip.Addr{ip("198.51.100.8")}, parseSourceRanges([]string{"0.0.0.0/0", "10.0.0.0/8"}), 0
		}, nil, `
10.43.0.7:80/6 refuse
198.51.100.8:80/6 refuse`},
		{"answered on the node itself", func(s *Service, _ *Node) { s.Served, s.Ports[0].NodePort = true, 0 }, nil, `
10.43.0.7:80/6 leave`},
		{"host ports, on one address and on all", func(s *Service, n *Node) {
			s.Ports[0].NodePort = 0
			n.HostPorts = []HostPort{
				{Protocol: unix.IPPROTO_UDP, Port: 53, Pod: Target{IP: ip("10.42.1.3"), Port: 5353}},
				{IP: ip("192.0.2.1"), Protocol: unix.IPPROTO_TCP, Port: 53, Pod: Target{IP: ip("10.42.1.4"), Port: 53}},
				{IP: ip("198.51.100.1"), Protocol: unix.IPPROTO_TCP, Port: 53, Pod: Target{IP: ip("10.42.1.4"), Port: 53}}, // of somebody else
			}
		}, nil, `
10.43.0.7:80/6 refuse
192.0.2.1:53/17 any-1 10.42.1.3:5353
192.0.2.1:53/6 any-1 10.42.1.4:53`},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, n := base, node
			s.Ports = slices.Clone(base.Ports)
			if c.change != nil {
				c.change(&s, &n)
			}
			st := NewState()
			st.SetService(s.Name, &s)
			for i, e := range c.endpoints { // each in a slice of its own
				name := Name{"d", fmt.Sprint(i)}
				st.SetSlice(name, &Slice{Name: name, Service: "web", Endpoints: []Endpoint{e}, Ports: []Port{
					{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 8080}, {Name: "other", Protocol: unix.IPPROTO_TCP, Port: 1}, {Name: "web", Protocol: unix.IPPROTO_UDP, Port: 2}}})
			}
			if got := text(Make(st, &n)); got != strings.TrimSpace(c.want) {
				t.Errorf("got\n%s\nwant%s", got, c.want)
			}
		})
	}
}

func TestAnotherProxyLeadsConnections(t *testing.T) {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "d", Name: "web"}, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, ClusterIP: "10.43.0.7", ExternalIPs: []string{"198.51.100.7"},
		Ports: []corev1.ServicePort{{Protocol: corev1.ProtocolTCP, Port: 80, NodePort: 30080}},
	}, Status: corev1.ServiceStatus{LoadBalancer: corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: "198.51.100.8"}}}}}
	for _, c := range []struct {
		labels map[string]string
		want   string
	}{
		{nil, "10.43.0.7:80/6 refuse\n192.0.2.1:30080/6 refuse\n198.51.100.7:80/6 refuse\n198.51.100.8:80/6 refuse"},
		{map[string]string{"service.kubernetes.io/service-proxy-name": "other"}, "10.43.0.7:80/6 leave"},
	} {
		s.Labels = c.labels
		st := NewState()
		st.SetService(NameOf(s), Reduce(s, true))
		if got := text(Make(st, &Node{Name: "a", Addresses: []netip.Addr{ip("192.0.2.1")}})); got != c.want {
			t.Errorf("%v: got\n%s\nwant\n%s", c.labels, got, c.want)
		}
	}
}

func TestHeadlessSlicesGetNoConnections(t *testing.T) {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "d", Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: ptr.To(int32(8080))}},
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.42.1.2"}}},
	}
	st := NewState()
	st.SetService(Name{"d", "web"}, &Service{Name: Name{"d", "web"}, ClusterIP: ip("10.43.0.7"), Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 80}}})
	for _, want := range []string{"10.43.0.7:80/6 any-1 10.42.1.2:8080", "10.43.0.7:80/6 refuse"} {
		st.SetSlice(NameOf(slice), ReduceSlice(slice))
		if got := text(Make(st, &Node{Name: "a"})); got != want {
			t.Errorf("%v: got %s, want %s", slice.Labels, got, want)
		}
		slice.Labels[corev1.IsHeadlessService] = ""
	}
}

// TestOlderServiceHasTheAddress: also when it is known later.
func TestOlderServiceHasTheAddress(t *testing.T) {
	st := NewState()
	for i, name := range []string{"young", "old"} {
		id, at := Name{"d", name}, ip(fmt.Sprint("10.42.1.", i+2))
		st.SetService(id, &Service{Name: id, Created: int64(100 - i), ClusterIP: netip.AddrFrom4([4]byte{10, 43, 0, byte(i + 1)}), External: []netip.Addr{ip("198.51.100.7")},
			Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 80}}})
		st.SetSlice(id, &Slice{Name: id, Service: name, Endpoints: []Endpoint{{IP: at, Ready: true}}, Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 80}}})
	}
	const external = "198.51.100.7:80/6 any-1 10.42.1."
	if got := text(Make(st, &Node{})); !strings.Contains(got, external+"3") {
		t.Errorf("the younger one has it:\n%s", got)
	}
	st.SetService(Name{"d", "old"}, nil)
	if got := text(Make(st, &Node{})); !strings.Contains(got, external+"2") {
		t.Errorf("the other does not follow:\n%s", got)
	}
}

// TestClientsStay: slots are shared evenly, and one endpoint less moves only those
// of its own.
func TestClientsStay(t *testing.T) {
	for _, n := range []int{2, 10, 300} {
		var targets []Target
		for i := range n {
			targets = append(targets, Target{IP: netip.AddrFrom4([4]byte{10, 42, byte(i >> 8), byte(i)}), Port: 80})
		}
		before, after := assignSlots(targets), assignSlots(targets[1:])
		if len(before) != len(after) {
			t.Fatalf("%d targets: %d slots, then %d", n, len(before), len(after))
		}
		share := map[Target]int{}
		for i := range before {
			share[before[i]]++
			if before[i] != after[i] && before[i] != targets[0] {
				t.Errorf("%d targets: a client of %v moved", n, before[i])
			}
		}
		if len(share) < n*9/10 {
			t.Errorf("only %d of %d targets have clients", len(share), n)
		}
	}
}

// BenchmarkStickyServices plans for a hundred of them with 200 endpoints each, of which
// one comes or goes each time.
func BenchmarkStickyServices(b *testing.B) {
	st := NewState()
	slice := func(service, endpoints int) {
		name := Name{"d", fmt.Sprint(service)}
		s := &Slice{Name: name, Service: name.Name, Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 80}}}
		for i := range endpoints {
			s.Endpoints = append(s.Endpoints, Endpoint{IP: netip.AddrFrom4([4]byte{10, 42, byte(service), byte(i)}), Ready: true})
		}
		st.SetSlice(name, s)
	}
	for i := range 100 {
		name := Name{"d", fmt.Sprint(i)}
		st.SetService(name, &Service{Name: name, ClusterIP: netip.AddrFrom4([4]byte{10, 43, 0, byte(i)}), Sticky: true, Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 80}}})
		slice(i, 200)
	}
	for i := 0; b.Loop(); i++ {
		slice(50, 199+i%2)
		Make(st, &Node{})
	}
}

// TestConditions: what a slice does not say of an endpoint speaks for it.
func TestConditions(t *testing.T) {
	yes, no := true, false
	for name, c := range map[string]struct {
		conditions     discoveryv1.EndpointConditions
		ready, leaving bool
	}{
		"nothing said":        {discoveryv1.EndpointConditions{}, true, false},
		"not ready":           {discoveryv1.EndpointConditions{Ready: &no}, false, false},
		"ending":              {discoveryv1.EndpointConditions{Ready: &no, Terminating: &yes}, false, true},
		"ending, serves":      {discoveryv1.EndpointConditions{Ready: &no, Serving: &yes, Terminating: &yes}, false, true},
		"ending, serves not":  {discoveryv1.EndpointConditions{Ready: &no, Serving: &no, Terminating: &yes}, false, false},
		"ready for all cases": {discoveryv1.EndpointConditions{Ready: &yes, Serving: &no, Terminating: &yes}, true, false},
	} {
		e, _ := reduceEndpoint(nft.IPv4, &discoveryv1.Endpoint{Addresses: []string{"10.42.0.2"}, Conditions: c.conditions})
		if e.Ready != c.ready || e.Leaving != c.leaving {
			t.Errorf("%s: ready %v, leaving %v", name, e.Ready, e.Leaving)
		}
	}
}
