package service

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
)

// The tenant has just added port 443, and the leader has refused port 80 before.
func TestOnlyBorrowedPortsAreForwardedAtTheVIP(t *testing.T) {
	vip := netip.MustParseAddr("10.0.0.100")
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "home", Name: "mqtt"}, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, ClusterIP: "10.43.0.7", LoadBalancerSourceRanges: []string{"192.0.2.0/24"},
		Ports: []corev1.ServicePort{{Name: "a", Port: 1883}, {Name: "b", Port: 80}, {Name: "c", Port: 443}},
	}}
	s.Status.Conditions = []metav1.Condition{{Type: lentports.Condition}}
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: vip.String(), IPMode: new(corev1.LoadBalancerIPModeProxy),
		Ports: []corev1.PortStatus{{Port: 1883, Protocol: "TCP"}, {Port: 80, Protocol: "TCP", Error: new("PortUnavailable")}}}}
	reduced, state := Reduce(s, false), NewState()
	state.SetService(reduced.Name, reduced)
	plan := Make(state, &Node{Name: "w1", Family: nft.IPv4})
	atVIP := func(elements []nft.Element) (fronts []Front) {
		for i := range elements {
			if f := plan.frontOf(&elements[i]); f.IP == vip {
				fronts = append(fronts, f)
			}
		}
		return slices.Compact(fronts)
	}
	want := []Front{FrontAt(vip, unix.IPPROTO_TCP, 1883)}
	if !slices.Equal(atVIP(plan.Fronts), want) || !slices.Equal(atVIP(plan.Strangers), want) || len(reduced.VIPs) > 0 {
		t.Errorf("forwards %v, restricts %v, and announces %v", atVIP(plan.Fronts), atVIP(plan.Strangers), reduced.VIPs)
	}
}
