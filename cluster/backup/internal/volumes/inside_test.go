package volumes

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

// addS3Server adds a gateway and its storage pod, beside a database of the same Helm release.
func (s *site) addS3Server() {
	node := &corev1.Node{Name: "a", Spec: corev1.NodeSpec{PodCIDRs: []string{"10.42.0.0/24"}}}
	node.Status.Addresses = []corev1.NodeAddress{{Address: "192.0.2.1"}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	s.put("nodes", node)
	for name, application := range map[string]string{"gateway": "s3", "storage": "s3", "db": "postgres"} {
		s.addClaim(name, "a")
		pod := &corev1.Pod{Namespace: "shop", Name: name, Spec: corev1.PodSpec{NodeName: "a"}}
		pod.Labels = map[string]string{"app.kubernetes.io/instance": "shop", "app.kubernetes.io/name": application, "part": name}
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
		if name == "gateway" {
			pod.Status.PodIPs = []corev1.PodIP{{IP: "10.42.0.5"}}
			pod.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 9000, HostPort: 9001}}}}
		}
		s.put("pods", pod)
	}
	service := &corev1.Service{Namespace: "shop", Name: "s3", Spec: corev1.ServiceSpec{
		Selector: map[string]string{"part": "gateway"}, ClusterIP: "10.43.0.9", Ports: []corev1.ServicePort{{Port: 9000, NodePort: 30900}},
	}}
	service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.100"}}
	s.put("services", service)
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "s3"}}
	rule := networkingv1.IngressRule{Host: "s3.example.com"}
	rule.HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: "/", Backend: backend}}}
	s.put("ingresses.networking.k8s.io", &networkingv1.Ingress{
		Namespace: "shop", Name: "s3", Spec: networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{rule}},
	})
}

func TestEndpointsThatLeadToAPod(t *testing.T) {
	inSite(t, func(s *site) {
		s.addS3Server()
		w, err := s.world()
		s.must(err)
		for target, want := range map[string]string{
			"http://10.43.0.9:9000 10.43.0.9":       "service shop/s3",
			"http://node:30900 192.0.2.1":           "service shop/s3",
			"http://vip:9000 192.0.2.100":           "service shop/s3",
			"https://s3.example.com 192.0.2.1":      "ingress shop/s3",
			"http://10.42.0.5:9000 10.42.0.5":       "pod shop/gateway",
			"http://node:9001 192.0.2.1":            "pod shop/gateway",
			"https://s3.example.com 198.51.100.1":   "", // the Ingress is prepared, or is a tenant's trick
			"https://nas.example.com 192.0.2.1":     "",
			"http://node:9000 192.0.2.1":            "", // a server on the machine, and in no pod
			"http://outside:30900 198.51.100.1":     "",
			"https://s3.example.com:9443 192.0.2.1": "",
		} {
			address, ip, _ := strings.Cut(target, " ")
			bucket, err := url.Parse(address + "/backups")
			s.must(err)
			via, claims, err := w.findServer(newEndpoint(bucket, []netip.Addr{netip.MustParseAddr(ip)}))
			var wantClaims []types.UID
			if want != "" {
				wantClaims = []types.UID{"uid-gateway", "uid-storage"}
			}
			if err != nil || via != want || !slices.Equal(claims, wantClaims) {
				t.Errorf("%s: %q with %v, %v", target, via, claims, err)
			}
		}
	})
}

func TestClaimsOfTheTargetAreLeftOut(t *testing.T) {
	inSite(t, func(s *site) {
		s.addS3Server()
		s.changeSchedule(func(schedule *Schedule) {
			schedule.Target, schedule.BucketURL = "inside", "http://10.43.0.9:9000/backups"
		})
		s.backUp("a", "db")
		s.pass(5 * time.Minute)
		s.wantTask("a")
		status := s.status()
		leftOut := slices.DeleteFunc(status.Claims, func(c volumebackup.Claim) bool { return !c.HoldsTarget || !c.OptedOut })
		if status.TargetInside != "service shop/s3" || len(leftOut) != 2 {
			t.Errorf("the target is behind %q, and %+v are left out", status.TargetInside, leftOut)
		}
		s.changeSchedule(func(schedule *Schedule) {
			schedule.Target, schedule.BucketURL = "outside", "http://198.51.100.1/backups"
		})
		s.backUp("a", "gateway")
		if via := s.status().TargetInside; via != "" {
			t.Errorf("a target outside is behind %q", via)
		}
	})
}

// wantServer takes the address of nas.example.com.
func (s *site) wantServer(address, via string, leavesOut bool) {
	s.t.Helper()
	w, err := s.world()
	s.must(err)
	nas := &url.URL{Scheme: "https", Host: "nas.example.com", Path: "/backups"}
	got, claims, err := w.findServer(newEndpoint(nas, []netip.Addr{netip.MustParseAddr(address)}))
	if err != nil || got != via || (claims != nil) != leavesOut {
		s.t.Errorf("at %s: %q with %v, %v", address, got, claims, err)
	}
}

func TestIngressWithoutTheExactHost(t *testing.T) {
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "s3"}}
	paths := &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: "/", Backend: backend}}}
	for name, spec := range map[string]networkingv1.IngressSpec{
		"no host":           {Rules: []networkingv1.IngressRule{{HTTP: paths}}},
		"a wildcard":        {Rules: []networkingv1.IngressRule{{Host: "*.example.com", HTTP: paths}}},
		"a default backend": {DefaultBackend: &backend},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				s.addS3Server()
				ingress := &networkingv1.Ingress{Namespace: "shop", Name: "any", Spec: spec}
				publish := func(address string) {
					ingress.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: address}}
					s.put("ingresses.networking.k8s.io", ingress)
				}
				publish("198.51.100.1")
				s.wantServer("198.51.100.1", "ingress shop/any", false) // a load balancer outside
				s.wantServer("192.0.2.1", "ingress shop/any", false)    // another program has the node's port
				for _, own := range []string{"192.0.2.1", "192.0.2.100"} {
					publish(own)
					s.wantServer(own, "ingress shop/any", true)
				}
			})
		})
	}
}

func TestHTTPRouteWithoutAHost(t *testing.T) {
	inSite(t, func(s *site) {
		s.addS3Server()
		put := func(groupResource, kind, fields string) {
			text := `{"apiVersion":"gateway.networking.k8s.io/v1","kind":"` + kind + `","metadata":{"namespace":"shop","name":"any"},` + fields + "}"
			obj := new(resource.Custom)
			s.must(obj.UnmarshalJSON([]byte(text)))
			s.put(groupResource, obj)
		}
		put(httpRouteResource, "HTTPRoute",
			`"spec":{"parentRefs":[{"name":"any"}],"rules":[{"matches":[{"path":{"value":"/"}}],"backendRefs":[{"name":"s3"}]}]}`)
		for listener, via := range map[string]string{
			`{"port":443}`: "httproute shop/any",
			`{"port":443,"hostname":"*.example.com"}`:    "httproute shop/any",
			`{"port":443,"hostname":"shop.example.com"}`: "",
			`{"port":80}`: "",
		} {
			put(gatewayResource, "Gateway", `"spec":{"listeners":[`+listener+`]},"status":{"addresses":[{"value":"192.0.2.100"}]}`)
			s.wantServer("192.0.2.100", via, via != "")
			s.wantServer("192.0.2.1", "", false)
		}
	})
}
