package trace

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/wire"
)

// traced is a cluster of two nodes: shop/web calls, shop/db-0 is on the same node and
// shop/db-1 on the other one.
const traced = `
domain: cluster.local
nodes:
- {metadata: {name: a}, spec: {podCIDR: 10.42.1.0/24}, status: {addresses: [{type: InternalIP, address: 192.0.2.1}], conditions: [{type: Ready, status: "True"}]}}
- {metadata: {name: b}, spec: {podCIDR: 10.42.2.0/24}, status: {addresses: [{type: InternalIP, address: 192.0.2.2}], conditions: [{type: Ready, status: "True"}]}}
pods:
- {metadata: {name: web, namespace: shop, labels: {app: web}}, spec: {nodeName: a}, status: {podIP: 10.42.1.2}}
- {metadata: {name: db-0, namespace: shop, labels: {app: db}}, spec: {nodeName: a}, status: {podIP: 10.42.1.3}}
- {metadata: {name: db-1, namespace: shop, labels: {app: db}}, spec: {nodeName: b}, status: {podIP: 10.42.2.3}}
- {metadata: {name: new, namespace: shop}, spec: {nodeName: a}}
- {metadata: {name: waiting, namespace: shop}}
- {metadata: {name: done, namespace: shop}, spec: {nodeName: a}, status: {phase: Succeeded, podIP: 10.42.1.9}}
- {metadata: {name: host, namespace: shop}, spec: {nodeName: a, hostNetwork: true}, status: {podIP: 192.0.2.1}}
- {metadata: {name: alone, namespace: shop}, spec: {nodeName: a, dnsPolicy: Default}, status: {podIP: 10.42.1.4}}
services:
- {metadata: {name: kube-dns, namespace: kube-system, labels: {shepherd.io/served-by: node}}, spec: {clusterIP: 10.43.0.10, ports: [{name: dns, port: 53, protocol: UDP}]}}
- {metadata: {name: db, namespace: shop}, spec: {clusterIP: 10.43.0.7, ports: [{name: sql, port: 5432, nodePort: 30432}]}}
- {metadata: {name: each, namespace: shop}, spec: {clusterIP: None}}
- {metadata: {name: nobody, namespace: shop}, spec: {clusterIP: None}}
- {metadata: {name: out, namespace: shop}, spec: {type: ExternalName, externalName: db.example.com}}
- {metadata: {name: alias, namespace: shop}, spec: {type: ExternalName, externalName: db.shop.svc.cluster.local}}
slices:
- metadata: {name: db-1, namespace: shop, labels: {kubernetes.io/service-name: db}}
  addressType: IPv4
  ports: [{name: sql, port: 15432}]
  endpoints:
  - {addresses: [10.42.1.3], nodeName: a, conditions: {ready: true}}
  - {addresses: [10.42.2.3], nodeName: b, conditions: {ready: true}}
- metadata: {name: each-1, namespace: shop, labels: {kubernetes.io/service-name: each}}
  addressType: IPv4
  endpoints: [{addresses: [10.42.2.3], nodeName: b, conditions: {ready: true}}]
`

func tracedWorld(t *testing.T) *World {
	t.Helper()
	w := &World{Range: netip.MustParsePrefix("10.43.0.0/16")}
	if err := yaml.UnmarshalStrict([]byte(traced), w); err != nil {
		t.Fatal(err)
	}
	return w
}

// restrict adds a policy to namespace shop.
func restrict(t *testing.T, w *World, name, spec string) {
	t.Helper()
	p := networkingv1.NetworkPolicy{}
	p.Namespace, p.Name = "shop", name
	if err := yaml.UnmarshalStrict([]byte(spec), &p.Spec); err != nil {
		t.Fatal(err)
	}
	w.Policies = append(w.Policies, p)
}

func TestTrace(t *testing.T) {
	unready := false
	for _, c := range []struct {
		name, pod, target string
		change            func(*testing.T, *World)
		reached, ends     int
		want              []string // parts of steps, in order
	}{
		{name: "by name to both nodes", pod: "web", target: "db:5432", reached: 2, ends: 2, want: []string{
			"name db is db.shop.svc.cluster.local. (try 1 of 4): 10.43.0.7",
			"service 10.43.0.7:5432 is the cluster IP of Service shop/db, port sql 5432/TCP",
			"endpoint 10.42.1.3:15432 (pod shop/db-0 on node a): used", "endpoint 10.42.2.3:15432",
			"policy none restricts what pod shop/web sends", "policy none restricts what pod shop/db-0 receives", "end 10.42.1.3:15432",
			"route from node a to node b (192.0.2.2) by direct route", "end 10.42.2.3:15432"}},
		{name: "an endpoint is not ready", pod: "web", target: "db.shop:5432", reached: 1, ends: 1,
			change: func(_ *testing.T, w *World) { w.Slices[0].Endpoints[1].Conditions.Ready = &unready },
			want:   []string{"try 2 of 4", "10.42.2.3:15432 (pod shop/db-1 on node b): not used: it is not ready"}},
		{name: "none is", pod: "web", target: "10.43.0.7:5432", ends: 1,
			change: func(_ *testing.T, w *World) { w.Slices = nil }, want: []string{"end refused by node a: the Service has no usable endpoint"}},
		{name: "a traffic policy", pod: "web", target: "db:5432", reached: 1, ends: 1,
			change: func(_ *testing.T, w *World) {
				local := corev1.ServiceInternalTrafficPolicyLocal
				w.Services[1].Spec.InternalTrafficPolicy = &local
			}, want: []string{"not used: the traffic policy Local allows only endpoints on node a"}},
		{name: "the sender may not", pod: "web", target: "db:5432", ends: 2,
			change: func(t *testing.T, w *World) { restrict(t, w, "closed", "{podSelector: {}, policyTypes: [Egress]}") },
			want:   []string{"policy shop/closed restricts what pod shop/web sends, and no rule allows this", "end 10.42.1.3:15432: refused on node a"}},
		{name: "one receiver lets web in, by a policy of two", pod: "web", target: "db:5432", reached: 2, ends: 2,
			change: func(t *testing.T, w *World) {
				restrict(t, w, "closed", "{podSelector: {}, policyTypes: [Ingress]}")
				restrict(t, w, "open", "{podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: 15432}]}]}")
				peer, err := wire.PolicyPeers(&w.Policies[1].Spec.Ingress[0].From[0])
				if err != nil {
					t.Fatal(err)
				}
				s := discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.42.1.2"}}}}
				s.Namespace, s.Name, s.Labels = "shop", "peers", map[string]string{wire.LabelPolicyPeers: peer}
				w.Slices = append(w.Slices, s)
			}, want: []string{"policy shop/open allows what pod shop/db-0 receives"}},
		{name: "its peers are not known", pod: "web", target: "10.42.2.3:15432", ends: 1,
			change: func(t *testing.T, w *World) {
				restrict(t, w, "open", "{podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]}")
			}, want: []string{"policy shop/open restricts what pod shop/db-1 receives", "refused on node b"}},
		{name: "a headless Service", pod: "web", target: "each:80", reached: 1, ends: 1, want: []string{"each.shop.svc.cluster.local. (try 1 of 4): 10.42.2.3", "end 10.42.2.3:80"}},
		{name: "another name for it", pod: "web", target: "alias:5432", reached: 2, ends: 2, want: []string{"an alias (CNAME) for db.shop.svc.cluster.local."}},
		{name: "a name outside", pod: "web", target: "out:5432", ends: 1, want: []string{"an alias (CNAME) for db.example.com.", "end upstream DNS servers"}},
		{name: "another node's port", pod: "web", target: "192.0.2.2:30432", reached: 2, ends: 2, want: []string{
			"route from node a to node b (192.0.2.2) by the network between them", "service 192.0.2.2:30432 is the node port of Service shop/db",
			"route from node b to node a", "end 10.42.1.3:15432"}},
		{name: "another node's port, for its own endpoints", pod: "web", target: "192.0.2.2:30432", reached: 1, ends: 1,
			change: func(_ *testing.T, w *World) {
				w.Services[1].Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
			}, want: []string{"10.42.2.3:15432 (pod shop/db-1 on node b): used", "allows only endpoints on node b"}},
		{name: "a load balancer for others", pod: "web", target: "198.51.100.7:5432", ends: 1,
			change: func(_ *testing.T, w *World) { balanced(&w.Services[1], "192.0.2.0/24") },
			want:   []string{"is the load balancer IP of Service shop/db", "end refused by node a: spec.loadBalancerSourceRanges"}},
		{name: "a load balancer for pods too", pod: "web", target: "198.51.100.7:5432", reached: 2, ends: 2,
			change: func(_ *testing.T, w *World) { balanced(&w.Services[1], "192.0.2.0/24", "10.42.0.0/16") }, want: []string{"end 10.42.1.3:15432"}},
		{name: "the node itself answers", pod: "web", target: "kube-dns.kube-system:53", reached: 1, ends: 1, want: []string{"end a host process of node a serves"}},
		{name: "a node behind a router", pod: "web", target: "10.42.2.3:80", ends: 1,
			change: func(_ *testing.T, w *World) {
				w.Nodes[0].Annotations = map[string]string{wire.AnnotationTunnel: "network=192.0.2.0/31,port=9877,key=" + strings.Repeat("A", 42) + "E="}
			}, want: []string{"is not reached from node a: node b is behind a router: it advertises no WireGuard"}},
		{name: "by WireGuard", pod: "web", target: "10.42.2.3:80", reached: 1, ends: 1,
			change: func(_ *testing.T, w *World) {
				for i, network := range []string{"192.0.2.0/31", "192.0.2.2/31"} {
					w.Nodes[i].Annotations = map[string]string{wire.AnnotationTunnel: fmt.Sprintf("network=%s,port=9877,key=%s%cE=", network, strings.Repeat("A", 41), 'A'+i)}
				}
			}, want: []string{"by WireGuard"}},
		{name: "itself, whatever policies say", pod: "web", target: "10.42.1.2:80", reached: 1, ends: 1,
			change: func(t *testing.T, w *World) {
				restrict(t, w, "closed", "{podSelector: {}, policyTypes: [Ingress, Egress]}")
			}, want: []string{"is the pod itself"}},
		{name: "a pod in the node's network calls its own node's pods", pod: "host", target: "10.42.1.3:80", reached: 1, ends: 1,
			change: func(t *testing.T, w *World) { restrict(t, w, "closed", "{podSelector: {}, policyTypes: [Ingress]}") },
			want:   []string{"end 10.42.1.3:80"}},
		{name: "an address of nobody", pod: "web", target: "10.42.2.77:80", ends: 1, want: []string{"no pod has the address 10.42.2.77, which is in the pod CIDR of node b"}},
		{name: "nor of a Service", pod: "web", target: "10.43.9.9:80", ends: 1, want: []string{"no Service has the address 10.43.9.9"}},
		{name: "outside", pod: "web", target: "198.51.100.1:443", reached: 1, ends: 1, want: []string{"route 198.51.100.1 is outside the cluster"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := tracedWorld(t)
			if c.change != nil {
				c.change(t, w)
			}
			trace, err := New(w, callOf(t, c.pod, c.target))
			if err != nil {
				t.Fatal(err)
			}
			var text strings.Builder
			for _, s := range trace.Steps {
				fmt.Fprintln(&text, s.At, s.Text)
			}
			if trace.Ends != c.ends || trace.Reached != c.reached {
				t.Errorf("%d of %d reached, want %d of %d", trace.Reached, trace.Ends, c.reached, c.ends)
			}
			rest := text.String()
			for _, part := range c.want {
				at := strings.Index(rest, part)
				if at < 0 {
					t.Fatalf("%q is missing, or comes too early, in\n%s", part, text.String())
				}
				rest = rest[at:]
			}
		})
	}
}

// balanced gives a Service a load balancer that takes callers from these networks.
func balanced(s *corev1.Service, networks ...string) {
	s.Spec.Type, s.Spec.LoadBalancerSourceRanges = corev1.ServiceTypeLoadBalancer, networks
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "198.51.100.7"}}
}

func callOf(t *testing.T, pod, target string) Call {
	t.Helper()
	host, port, _ := strings.Cut(target, ":")
	c := Call{Namespace: "shop", Pod: pod, Host: host, Protocol: corev1.ProtocolTCP}
	if _, err := fmt.Sscan(port, &c.Port); err != nil {
		t.Fatal(err)
	}
	if c.Port == 53 {
		c.Protocol = corev1.ProtocolUDP
	}
	return c
}

// An error about what cannot be traced says what to do.
func TestTraceRefuses(t *testing.T) {
	for _, c := range []struct{ pod, target, want string }{
		{"none", "db:5432", "there is no pod shop/none"},
		{"new", "db:5432", "pod shop/new has no IP yet"},
		{"waiting", "db:5432", "not scheduled yet"},
		{"done", "db:5432", "has terminated"},
		{"web", "nope:80", "no Service has the name nope (tried nope.shop.svc.cluster.local."},
		{"web", "nobody:80", "Service shop/nobody is headless and has no ready endpoint"},
		{"web", "db:80", "Service shop/db has no port 80/TCP: it has sql 5432/TCP"},
		{"alone", "db:5432", "does not use cluster DNS"},
	} {
		if _, err := New(tracedWorld(t), callOf(t, c.pod, c.target)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s to %s: %v, want %q", c.pod, c.target, err, c.want)
		}
	}
}

func TestTraceNamesThePolicyThatDeniesExternalNames(t *testing.T) {
	w := tracedWorld(t)
	restrict(t, w, "closed", "{podSelector: {}, policyTypes: [Egress]}")
	_, err := New(w, callOf(t, "web", "www.example.com:443"))
	if err == nil || !strings.Contains(err.Error(), "NetworkPolicies deny external names") {
		t.Errorf("got %v", err)
	}
}
