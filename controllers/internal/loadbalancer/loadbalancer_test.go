package loadbalancer

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func ranges(t *testing.T, text string) config.AddressRanges {
	t.Helper()
	var r config.AddressRanges
	if err := r.Set(text); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestAddressRanges(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.50-10.0.0.52":              "10.0.0.50-10.0.0.52",
		"10.0.1.0/24, 10.0.0.7":            "10.0.1.1-10.0.1.254,10.0.0.7",
		"10.0.1.77/30":                     "10.0.1.77-10.0.1.78",
		"10.0.1.8/31":                      "10.0.1.8-10.0.1.9",
		"10.0.1.8/32":                      "10.0.1.8",
		"255.255.255.254-255.255.255.255,": "255.255.255.254-255.255.255.255",
	} {
		r := ranges(t, text)
		if r.String() != want {
			t.Errorf("%s: %s, want %s", text, r.String(), want)
		}
		n := 0
		for ip := range poolAddresses(r) {
			if n++; !poolContains(r, ip) {
				t.Errorf("%s yields %s", text, ip)
			}
		}
		if n == 0 || poolContains(r, netip.MustParseAddr("192.0.2.1")) {
			t.Errorf("%s: %d addresses", text, n)
		}
	}
	for _, text := range []string{"x", "10.0.0.9-10.0.0.8", "10.0.0.1-", "fe80::/64", "fd00::1%eth0", "::ffff:10.0.0.1", "10.0.0.0/33", "10.0.0.1-fd00::1"} {
		var r config.AddressRanges
		if err := r.Set(text); err == nil || len(r) > 0 {
			t.Errorf("%q was accepted: %s, %v", text, r.String(), err)
		}
	}
	c := config.Default()
	c.LoadBalancerRange = ranges(t, "10.42.255.250-10.50.0.0")
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "outside the pod CIDR") {
		t.Errorf("addresses of pods: %v", err)
	}
}

// parseBalancer reads a Service of a table: "NAME PORT has=IP asks=IP on=NODE in=NAMESPACE", the older ones first.
func parseBalancer(text string, age int) *balancer {
	parts := strings.Fields(text)
	port := intstr.Parse(parts[1])
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: parts[0], CreationTimestamp: metav1.Unix(int64(age), 0), Annotations: map[string]string{}},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Protocol: corev1.ProtocolTCP, Port: port.IntVal}}},
	}
	b := &balancer{service: s, family: corev1.IPv4Protocol, ready: map[string]bool{}}
	for _, part := range parts[2:] {
		switch key, value, _ := strings.Cut(part, "="); key {
		case "has":
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: value}}
		case "asks":
			s.Spec.LoadBalancerIP = value
		case "on":
			s.Annotations[resource.AnnotationHolder] = value
		case "ready":
			for _, node := range strings.Split(value, ",") {
				b.ready[node] = true
			}
		case "local":
			s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
		case "anywhere":
			b.anywhere = true
		case "in":
			s.Namespace = value
		}
	}
	return b
}

// currentAddress is the IPv4 VIP of a Service.
func currentAddress(s *corev1.Service) netip.Addr {
	return (&balancer{service: s, family: corev1.IPv4Protocol}).current()
}

func parseBalancers(texts []string) []*balancer {
	var all []*balancer
	for i, text := range texts {
		all = append(all, parseBalancer(text, i))
	}
	return all
}

func TestWhoGetsWhichAddress(t *testing.T) {
	const free = "10.0.0.50-10.0.0.52"
	for _, c := range []struct {
		name, ranges string
		services     []string
		want         []string // "IP" or "IP problem" or " problem"
	}{
		{"the first free ones", free, []string{"a 80", "b 80"}, []string{"10.0.0.50", "10.0.0.51"}},
		{"the one asked for", free, []string{"a 80", "b 80 asks=10.0.0.50"}, []string{"10.0.0.51", "10.0.0.50"}},
		{"the same address and port", free, []string{"a 80 asks=10.0.0.50", "b 80 asks=10.0.0.50"}, []string{"10.0.0.50", " port 80/TCP there belongs to service default/a"}},
		{"the same address, another port", free, []string{"a 80 asks=10.0.0.50", "b 81 asks=10.0.0.50", "c 82"}, []string{"10.0.0.50", "10.0.0.50", "10.0.0.51"}},
		{"who has it keeps it", free, []string{"a 80 asks=10.0.0.50", "b 80 has=10.0.0.50"}, []string{" belongs to service default/b", "10.0.0.50"}},
		{"both have it", free, []string{"a 80 has=10.0.0.50", "b 80 has=10.0.0.50"}, []string{"10.0.0.50", "10.0.0.51"}},
		{"what was given stays without a range", "", []string{"a 80 has=10.0.0.9", "b 80"}, []string{"10.0.0.9", " --load-balancer-range"}},
		{"a new wish that cannot be met changes nothing", free, []string{"a 80 has=10.0.0.51 asks=10.9.9.9"}, []string{"10.0.0.51 is outside"}},
		{"a new wish moves it", free, []string{"a 80 has=10.0.0.51 asks=10.0.0.52"}, []string{"10.0.0.52"}},
		{"what somebody has is not taken away by an older one", free, []string{"a 80 has=10.0.0.51 asks=10.0.0.50", "b 80 has=10.0.0.50"}, []string{"10.0.0.51 belongs to service default/b", "10.0.0.50"}},
		{"of another namespace", free, []string{"a 80 has=10.0.0.51 asks=10.0.0.50 in=x", "b 443 has=10.0.0.50", "c 81 asks=10.0.0.50 in=x"}, []string{"10.0.0.51 another namespace", "10.0.0.50", " another namespace"}},
		{"both new, of two namespaces", free, []string{"a 80 asks=10.0.0.50 in=x", "b 81 asks=10.0.0.50"}, []string{"10.0.0.50", " another namespace"}},
		{"shared by two namespaces since an earlier version", free, []string{"a 80 has=10.0.0.50", "b 81 has=10.0.0.50 in=x"}, []string{"10.0.0.50", "10.0.0.50"}},
		{"of a machine", free, []string{"a 80 asks=10.0.0.51"}, []string{" in use as a node IP"}},
		{"no address", free, []string{"a 80 asks=fd00::1"}, []string{" not an IPv4 address"}},
		{"used up", "10.0.0.50", []string{"a 80", "b 80"}, []string{"10.0.0.50", " No address is free"}},
	} {
		all := parseBalancers(c.services)
		taken := map[netip.Addr]bool{}
		if c.name == "of a machine" {
			taken[netip.MustParseAddr("10.0.0.51")] = true
		}
		assignAddresses(all, ranges(t, c.ranges), taken)
		for i, b := range all {
			ip, problem, _ := strings.Cut(c.want[i], " ")
			if got := b.ip.String(); got != ip && (b.ip.IsValid() || ip != "") || !strings.Contains(b.problem, problem) || (problem == "") != (b.problem == "") {
				t.Errorf("%s: %s has %v, %q", c.name, b.service.Name, b.ip, b.problem)
			}
		}
	}
}

func TestWhoHoldsAnAddress(t *testing.T) {
	for _, c := range []struct {
		name, fit string
		services  []string
		want      []string
	}{
		{"where an endpoint is", "w1 w2", []string{"a 80 has=10.0.0.1 ready=w2"}, []string{"w2"}},
		{"it stays", "w1 w2", []string{"a 80 has=10.0.0.1 on=w1 ready=w2"}, []string{"w1"}},
		{"the node is lost", "w2 w3", []string{"a 80 has=10.0.0.1 on=w1 ready=w1,w3"}, []string{"w3"}},
		{"the node is lost, and nobody else has an endpoint", "w2 w3", []string{"a 80 has=10.0.0.1 on=w1 ready=w1"}, []string{"w1"}},
		{"no endpoint yet", "w1", []string{"a 80 has=10.0.0.1"}, []string{""}},
		{"endpoints outside of the nodes", "w1", []string{"a 80 has=10.0.0.1 anywhere"}, []string{"w1"}},
		{"only its own endpoints count", "w1 w2", []string{"a 80 has=10.0.0.1 on=w1 ready=w2 local"}, []string{"w2"}},
		{"none anywhere", "w1 w2", []string{"a 80 has=10.0.0.1 on=w1 local"}, []string{"w1"}},
		{"they are spread", "w1 w2", []string{"a 80 has=10.0.0.1 ready=w1,w2", "b 80 has=10.0.0.2 ready=w1,w2", "c 80 has=10.0.0.3 on=w1 ready=w1,w2"}, []string{"w2", "w1", "w1"}},
		{"one address, one holder", "w1 w2", []string{"a 80 has=10.0.0.1 ready=w1", "b 81 has=10.0.0.1 ready=w2 local"}, []string{"w2", "w2"}},
	} {
		all := parseBalancers(c.services)
		for _, b := range all {
			b.ip = currentAddress(b.service)
		}
		fit := map[string]bool{}
		for _, name := range strings.Fields(c.fit) {
			fit[name] = true
		}
		assignOwners(all, fit)
		for i, b := range all {
			if b.owner != c.want[i] {
				t.Errorf("%s: %s is held by %q, want %q", c.name, b.service.Name, b.owner, c.want[i])
			}
		}
	}
}

func newBalancerPlanner() plan.Func { return (&controller{}).plan }

// TestLoadBalancersMove follows a service from its creation over the loss of its
// owner to its end.
func TestLoadBalancersMove(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1", "w2")
		web := plantest.Service("web", intstr.FromInt32(8080))
		web.Spec.Type = corev1.ServiceTypeLoadBalancer
		web = plantest.Create(c, web)
		c.SettleNew(newBalancerPlanner)
		events := plantest.All[*corev1.Event](c, res.Events, "default")
		if web = plantest.Read(c, web); currentAddress(web).IsValid() || len(events) != 1 || !strings.Contains(events[0].Message, "--load-balancer-range") {
			t.Fatalf("without a range: %+v, events %+v", web.Status, events)
		}

		c.Config.LoadBalancerRange = ranges(t, "192.0.2.10-192.0.2.20")
		slice := plantest.Create(c, &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
			AddressType: discoveryv1.AddressTypeIPv4,
		})
		expect := func(when, ip, owner string) {
			t.Helper()
			c.SettleNew(newBalancerPlanner)
			web = plantest.Read(c, web)
			if got := currentAddress(web); web.Annotations[resource.AnnotationHolder] != owner || ip != "" && got.String() != ip || ip == "" && got.IsValid() {
				t.Errorf("%s: %v held by %q", when, got, web.Annotations[resource.AnnotationHolder])
			}
		}
		expect("without endpoints", "192.0.2.10", "")
		w1, w2 := "w1", "w2"
		slice = plantest.Edit(c, slice, func(s *discoveryv1.EndpointSlice) {
			s.Endpoints = []discoveryv1.Endpoint{{Addresses: []string{"10.42.0.2"}, NodeName: &w1}}
		})
		time.Sleep(14 * time.Second) // a node that holds nothing speaks rarely, and may hold something all the same
		expect("with an endpoint", "192.0.2.10", "w1")
		c.Heartbeat("w1", "w2")
		plantest.Edit(c, slice, func(s *discoveryv1.EndpointSlice) {
			s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{"10.42.1.2"}, NodeName: &w2})
		})
		expect("with two", "192.0.2.10", "w1")
		time.Sleep(c.Config.HolderGrace) // in a bubble
		c.Heartbeat("w2")
		c.Settle(newBalancerPlanner()) // only the planner that moves the VIP knows that w1 cannot stand by
		expect("w1 silent", "192.0.2.10", "w2")
		c.Heartbeat("w1")
		expect("w1 back", "192.0.2.10", "w2")
		c.Config.LoadBalancerRange = nil
		expect("another leader has no range", "192.0.2.10", "w2")
		if events := plantest.All[*corev1.Event](c, res.Events, "default"); !slices.ContainsFunc(events, func(e *corev1.Event) bool { return e.Reason == "nodeAssigned" && strings.Contains(e.Message, "w2") }) {
			t.Errorf("events %+v", events)
		}
		plantest.Edit(c, web, func(s *corev1.Service) { s.Spec.Type = corev1.ServiceTypeClusterIP })
		expect("no load balancer", "", "")
		if _, left := web.Annotations[resource.AnnotationHolder]; left {
			t.Error("the annotation was left")
		}
	})
}

// TestRangeSparesMachines: a whole network is a fair setting, and has machines in it.
func TestRangeSparesMachines(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Config.LoadBalancerRange = ranges(t, "192.0.2.0/29")
		c.Config.Reserved = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.3")} // the gateway, the API
		c.ReadyNodes("w1")
		plantest.Edit(c, plantest.Read(c, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}}), func(n *corev1.Node) {
			n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.4"}}
		})
		drawn, asking := plantest.Service("drawn", intstr.FromInt32(80)), plantest.Service("asking", intstr.FromInt32(80))
		drawn.Spec.Type, asking.Spec.Type, asking.Spec.LoadBalancerIP = corev1.ServiceTypeLoadBalancer, corev1.ServiceTypeLoadBalancer, "192.0.2.2"
		drawn, asking = plantest.Create(c, drawn), plantest.Create(c, asking)
		c.SettleNew(func() plan.Func {
			return plantest.Gathering(serverAddresses{"192.0.2.2:9876", "s3.example.com:9876"}, newBalancerPlanner())
		})
		if got := currentAddress(plantest.Read(c, drawn)); got.String() != "192.0.2.5" {
			t.Errorf("drew %v, which is a machine's", got)
		}
		if got := currentAddress(plantest.Read(c, asking)); got.IsValid() {
			t.Errorf("was given %v, a server's, because it asked", got)
		}
	})
}

// What another controller gives to a service is left alone.
func TestForeignLoadBalancers(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Config.LoadBalancerRange = ranges(t, "192.0.2.10-192.0.2.20")
		class := "example.com/cloud"
		classed, given := plantest.Service("classed", intstr.FromInt32(80)), plantest.Service("given", intstr.FromInt32(80))
		classed.Spec.Type, given.Spec.Type = corev1.ServiceTypeLoadBalancer, corev1.ServiceTypeLoadBalancer
		classed.Spec.LoadBalancerClass = &class
		plantest.Create(c, classed)
		plantest.Edit(c, plantest.Create(c, given), func(s *corev1.Service) {
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "203.0.113.1"}}
		})
		if n := c.Plan(newBalancerPlanner()); n > 0 {
			t.Errorf("%d changes", n)
		}
	})
}

// Of two services with the same external address and port the older one has it, and the
// other one is warned. What a load balancer has is nobody else's.
func TestContestedExternalIPs(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Config.LoadBalancerRange = ranges(t, "192.0.2.10-192.0.2.20")
		for i, ips := range [][]string{{"192.0.2.10"}, {"192.0.2.10", "192.0.2.30"}, {"192.0.2.30"}} {
			s := plantest.Service(fmt.Sprintf("s-%d", 9-i), intstr.FromInt32(80))
			s.Spec.ExternalIPs = ips
			plantest.Create(c, s)
			time.Sleep(time.Second) // in a bubble
		}
		web := plantest.Service("web", intstr.FromInt32(80))
		web.Spec.Type = corev1.ServiceTypeLoadBalancer
		web = plantest.Create(c, web)
		c.SettleNew(newBalancerPlanner)
		if got := currentAddress(plantest.Read(c, web)).String(); got != "192.0.2.11" {
			t.Errorf("drew %s, an external address of others", got)
		}
		var events []string
		for _, e := range plantest.All[*corev1.Event](c, res.Events, "default") {
			if e.Reason == "ExternalIPInUse" {
				events = append(events, e.InvolvedObject.Name+": "+e.Message)
			}
		}
		slices.Sort(events)
		if len(events) != 2 || !strings.Contains(events[0], "s-7: The external IP 192.0.2.30 is in use: port 80/TCP there belongs to service default/s-8") ||
			!strings.Contains(events[1], "s-8: The external IP 192.0.2.10 is in use: port 80/TCP there belongs to service default/s-9") {
			t.Errorf("events %q", events)
		}
	})
}

func TestForeignStatusStays(t *testing.T) {
	for _, pool := range []string{"", "192.0.2.10-192.0.2.20"} {
		for _, status := range [][]corev1.LoadBalancerIngress{
			{{Hostname: "lb.example.com"}},
			{{IP: "2001:db8::1"}},
			{{IP: "203.0.113.1", Hostname: "lb.example.com"}},
			{{IP: "192.0.2.10"}, {Hostname: "lb.example.com"}},
			{{IP: "203.0.113.1", IPMode: new(corev1.LoadBalancerIPModeProxy)}},
		} {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				if pool != "" {
					c.Config.LoadBalancerRange = ranges(t, pool)
				}
				s := plantest.Service("web", intstr.FromInt32(80))
				s.Spec.Type = corev1.ServiceTypeLoadBalancer
				s = plantest.Create(c, s)
				c.SettleNew(newBalancerPlanner)
				plantest.Edit(c, s, func(s *corev1.Service) { s.Status.LoadBalancer.Ingress = status })
				c.SettleNew(newBalancerPlanner)
				s = plantest.Read(c, s)
				if _, owned := s.Annotations[resource.AnnotationHolder]; owned || !reflect.DeepEqual(s.Status.LoadBalancer.Ingress, status) {
					t.Errorf("pool %q: %v became %v, with annotations %v", pool, status, s.Status.LoadBalancer.Ingress, s.Annotations)
				}
			})
		}
	}
}

// The command with the offer may wait for a webhook, and be applied later.
func TestOfferedAddressGoesToNoOtherService(t *testing.T) {
	st, pool := &controller{}, ranges(t, "192.0.2.10-192.0.2.20")
	allocate := func(texts ...string) []*balancer {
		all := parseBalancers(texts)
		for _, b := range all {
			b.service.UID = types.UID(b.service.Name)
		}
		st.allocate(all, pool, nil)
		return all
	}
	offer := allocate("gone 80 has=192.0.2.10", "slow 80")[1].ip
	if all := allocate("slow 80", "fast 80"); all[0].ip != offer || all[1].ip == offer {
		t.Errorf("after an offer of %v: %v and %v", offer, all[0].ip, all[1].ip)
	}
}
