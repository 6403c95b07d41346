package proxysync

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestTheMapsOfATableCount(t *testing.T) {
	const size = 1000
	long := strings.Repeat("x", size)
	table := &routetable.Table{}
	table.Certificates.Set("a", routetable.Certificate{Chain: []byte(long)})
	table.Backends.Set(long, routetable.Backend{})
	table.Passwords.Set("a", map[string]string{"user": long})
	if used := maxTableBytes - remaining(reflect.ValueOf(table), maxTableBytes); used < 3*size || used > 4*size {
		t.Errorf("three items of %d bytes count as %d", size, used)
	}
}

func TestTheSmallestNodeAdmitsAFullNamespace(t *testing.T) {
	slice := &ingress.Slice{Ports: map[string]uint16{"": 80}}
	for i := range 300 {
		slice.Endpoints = append(slice.Endpoints, routetable.Endpoint{Address: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 42, byte(i >> 8), byte(i)}), 0), Ready: i == 299})
	}
	service := &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
	pair := ingress.KeyPair{Certificate: routetable.Certificate{Chain: make([]byte, 60<<10)}}
	for name, shape := range map[string]struct{ hosts, paths int }{"many paths": {1, 50}, "many hosts": {100, 0}} {
		in := &ingress.Input{
			IngressClasses: []*networkingv1.IngressClass{{ObjectMeta: metav1.ObjectMeta{Name: "c"}, Spec: networkingv1.IngressClassSpec{Controller: wire.IngressController}}},
			Service:        func(ingress.Name) *corev1.Service { return service },
			KeyPair:        func(ingress.Name) ingress.KeyPair { return pair },
		}
		for i := range 200 {
			spec := networkingv1.IngressSpec{IngressClassName: new("c")}
			for n := range 4 {
				spec.TLS = append(spec.TLS, networkingv1.IngressTLS{SecretName: fmt.Sprintf("%0253d", i%40*4+n)})
			}
			http := &networkingv1.HTTPIngressRuleValue{}
			for n := range shape.paths {
				backend := &networkingv1.IngressServiceBackend{Name: fmt.Sprintf("s%031d%031d", i, n), Port: networkingv1.ServiceBackendPort{Number: 80}}
				http.Paths = append(http.Paths, networkingv1.HTTPIngressPath{Path: "/", Backend: networkingv1.IngressBackend{Service: backend}})
			}
			for n := range shape.hosts {
				spec.Rules = append(spec.Rules, networkingv1.IngressRule{Host: fmt.Sprint("h", i, "-", n), IngressRuleValue: networkingv1.IngressRuleValue{HTTP: http}})
			}
			in.Ingresses = append(in.Ingresses, &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: strings.Repeat("n", 63), Name: fmt.Sprint(i)}, Spec: spec})
		}
		result := ingress.Build(in)
		if problems := fmt.Sprint(result.Ingresses[199].Problems); !strings.Contains(problems, "TooManyRoutes") {
			t.Errorf("%s: the namespace is not full: %s", name, problems)
		}
		table := result.Endpoints(func(ingress.Name) []*ingress.Slice { return []*ingress.Slice{slice} })
		left := remaining(reflect.ValueOf(table), tableBudget(minMemory))
		t.Logf("%s: %d KiB are left", name, left>>10)
		if left < 0 {
			t.Errorf("%s: the table is not admitted", name)
		}
		for key, b := range table.Backends.All() {
			if !b.Endpoints[0].Ready {
				t.Fatalf("%s: %s has lost its ready endpoint", name, key)
			}
		}
	}
}
