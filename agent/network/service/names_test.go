package service

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/network/dns/responder"
)

func TestNames(t *testing.T) {
	st := NewState()
	set := func(namespace, name string, labels map[string]string, spec corev1.ServiceSpec) {
		s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: labels}, Spec: spec}
		st.SetService(NameOf(s), Reduce(s, false))
	}
	port, number := "pg", int32(5432)
	slice := func(name, of string, endpoints ...discoveryv1.Endpoint) {
		port, protocol, number := port, corev1.ProtocolTCP, number
		s := &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: of}},
			AddressType: discoveryv1.AddressTypeIPv4, Endpoints: endpoints,
			Ports: []discoveryv1.EndpointPort{{Name: &port, Protocol: &protocol, Port: &number}},
		}
		st.SetSlice(NameOf(s), ReduceSlice(s))
	}
	yes, no, host := true, false, "db-0"
	endpoint := func(ip string, hostname *string, ready *bool) discoveryv1.Endpoint {
		return discoveryv1.Endpoint{Addresses: []string{ip}, Hostname: hostname, Conditions: discoveryv1.EndpointConditions{Ready: ready, Serving: &yes, Terminating: &yes}}
	}
	served := map[string]string{LabelServedBy: "node"}
	ports := []corev1.ServicePort{{Name: "dns", Protocol: corev1.ProtocolUDP, Port: 53}}
	set("default", "kube-dns", served, corev1.ServiceSpec{ClusterIP: "10.43.0.9", Ports: ports}) // anybody's
	if got := st.Names(); got.Server.IsValid() {
		t.Error("a Service of another namespace answers for names")
	}
	set("kube-system", "kube-dns", served, corev1.ServiceSpec{ClusterIP: "10.43.0.10", Ports: ports})
	set("default", "db", nil, corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone})
	set("default", "out", nil, corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "www.example.com"})
	slice("db-1", "db", endpoint("10.42.0.3", &host, nil), endpoint("10.42.0.4", nil, &yes), endpoint("10.42.0.5", nil, &no))
	slice("db-2", "db", endpoint("10.42.0.3", &host, &yes))
	port, number = "metrics", 9187 // a slice of its own, as of two subsets of an Endpoints object
	slice("db-3", "db", endpoint("10.42.0.3", &host, &yes))

	dns := []responder.Port{{Name: "dns", Protocol: "udp", Number: 53}}
	pg := []responder.Port{{Name: "pg", Protocol: "tcp", Number: 5432}}
	both := []responder.Port{pg[0], {Name: "metrics", Protocol: "tcp", Number: 9187}}
	want := []responder.Service{
		{Namespace: "default", Name: "db", Endpoints: []responder.Endpoint{
			{Address: netip.MustParseAddr("10.42.0.3"), Hostname: "db-0", Ports: both}, {Address: netip.MustParseAddr("10.42.0.4"), Ports: pg},
		}},
		{Namespace: "default", Name: "kube-dns", Address: netip.MustParseAddr("10.43.0.9"), Ports: dns},
		{Namespace: "default", Name: "out", External: "www.example.com"},
		{Namespace: "kube-system", Name: "kube-dns", Address: netip.MustParseAddr("10.43.0.10"), Ports: dns},
	}
	if got := st.Names(); !reflect.DeepEqual(got, &Names{Services: want, Server: netip.MustParseAddr("10.43.0.10"), Served: true}) {
		t.Errorf("%+v", got)
	}

	before := st.Named()
	slice("web-1", "kube-dns", endpoint("10.42.0.3", nil, &yes))
	behind := []responder.Endpoint{{Address: netip.MustParseAddr("10.42.0.3")}}
	if got := st.Names().Services[1].Endpoints; st.Named() == before || !reflect.DeepEqual(got, behind) {
		t.Errorf("the endpoints behind an address are %+v, in version %d after %d", got, st.Named(), before)
	}
	before = st.Named()
	slice("db-2", "db")
	if st.Named() == before {
		t.Error("endpoints without an address change no names")
	}
}

func TestNamesOfBothFamilies(t *testing.T) {
	st := NewState()
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "kube-dns"},
		Spec: corev1.ServiceSpec{ClusterIP: "fd43::a", ClusterIPs: []string{"fd43::a", "10.43.0.10"}, Ports: []corev1.ServicePort{{Port: 53}}}}
	st.SetService(NameOf(s), Reduce(s, false))
	got := st.Names()
	if one := got.Services[0]; got.Server.String() != "fd43::a" || one.Address != got.Server || one.Secondary.String() != "10.43.0.10" {
		t.Errorf("%+v", got)
	}
	if env := st.Variables("kube-system", true); !slices.Contains(env, Variable{"KUBE_DNS_PORT", "tcp://[fd43::a]:53"}) {
		t.Errorf("%v", env)
	}
}

func TestWithdrawnEndpointKeepsItsOwnName(t *testing.T) {
	endpoint := func(ip, hostname string, ready, serving bool) discoveryv1.Endpoint {
		conditions := discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving}
		return discoveryv1.Endpoint{Addresses: []string{ip}, Hostname: &hostname, Conditions: conditions}
	}
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{
		endpoint("10.42.0.1", "db-0", false, false),
		endpoint("10.42.0.2", "db-1", true, true),
		endpoint("10.42.0.3", "db-2", false, false),
		endpoint("10.42.0.4", "", false, true),
	}}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: "db"}
	slice.Annotations = map[string]string{"shepherd.io/kept-names": "10.42.0.4,10.42.0.1,10.42.0.2,10.42.0.30"}
	slice.Ports = []discoveryv1.EndpointPort{{Port: new(int32(5432))}}
	for _, clusterIP := range []string{corev1.ClusterIPNone, "10.43.0.2"} {
		db := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
		db.Spec.ClusterIP, db.Spec.Ports = clusterIP, []corev1.ServicePort{{Port: 5432}}
		st := NewState()
		st.SetService(NameOf(db), Reduce(db, false))
		st.SetSlice(NameOf(slice), ReduceSlice(slice))
		var ports []responder.Port
		if clusterIP == corev1.ClusterIPNone {
			ports = []responder.Port{{Protocol: "tcp", Number: 5432}}
		} else if got := Make(st, &Node{}).Endpoints; len(got) != 1 {
			t.Errorf("the cluster IP leads to %d endpoints, want only the ready one", len(got))
		}
		want := []responder.Endpoint{
			{Address: netip.MustParseAddr("10.42.0.1"), Hostname: "db-0", Ports: ports, Avoided: true},
			{Address: netip.MustParseAddr("10.42.0.2"), Hostname: "db-1", Ports: ports},
		}
		if got := st.Names().Services[0].Endpoints; !reflect.DeepEqual(got, want) {
			t.Errorf("cluster IP %s: got %+v, want %+v", clusterIP, got, want)
		}
	}
}
