package ingress

import (
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func (f *fixture) useVIP(address string) {
	f.Config.VIP = netip.MustParseAddrPort(address)
	f.elect()
}

// upgrade gives a node an agent of this release, which reports the evidence if there is any.
func (f *fixture) upgrade(node int, e routes.Evidence) {
	f.edit(node, func(n *corev1.Node) {
		n.Status.Conditions = nil
		plantest.WithAgent(n)
		plantest.AsReady(n)
		if e != nil {
			n.Status.Conditions = append(n.Status.Conditions, e.Condition())
		}
	})
}

func (f *fixture) lose(node int) {
	f.edit(node, func(n *corev1.Node) {
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
	})
}

func (f *fixture) wantClusterVIP(address, owner string) {
	f.T.Helper()
	s := plan.Lookup[*corev1.Service](f.World(), res.Services, vipName.Namespace, vipName.Name)
	if got := wire.ClusterVIP(s); got.String() != address {
		f.T.Fatalf("the API is at %s, want %s", got, address)
	}
	if got := s.Annotations[wire.AnnotationVIPOwner]; got != owner {
		f.T.Errorf("the VIP is on %q, want %q", got, owner)
	}
}

func TestTheClusterVIPHasAnOwnerWithAndWithoutSites(t *testing.T) {
	const vip = "192.0.2.50:9876"
	inCluster(t, 4, func(t *testing.T, f *fixture) {
		f.useVIP(vip)
		f.wantClusterVIP(vip, "") // no agent forwards the API
		for _, node := range []int{1, 2, 3} {
			f.upgrade(node, nil)
		}
		f.wantClusterVIP(vip, "n1")
		f.wantMarked("")

		i := f.ingress("default", wire.IngressClass, "a.org")
		f.wantAddresses(i, "")
		f.report(0, serving) // an earlier release
		f.upgrade(2, serving)
		f.wantClusterVIP(vip, "n2")
		f.wantAddresses(i, "192.0.2.50")

		f.Config.VIP = netip.AddrPort{} // a leader without the setting
		f.elect()
		for node := range 3 {
			f.lose(node)
		}
		f.wantClusterVIP(vip, "n3")
		f.wantAddresses(i, "")
	})
}

func TestOnlyTheIngressServiceGetsTheClusterVIP(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, f *fixture) {
		f.allowVIPs()
		i := f.ingress("default", wire.IngressClass, "a.org")
		f.upgrade(0, serving)
		f.wantAddresses(i, "192.0.2.100")
		f.useVIP("192.0.2.100:9876")
		f.wantClusterVIP("192.0.2.100:9876", "n0")

		other := plantest.Service("other", intstr.FromInt32(8080))
		other.Namespace, other.Spec.Type, other.Spec.LoadBalancerIP = wire.IngressNamespace, corev1.ServiceTypeLoadBalancer, "192.0.2.100"
		other.Spec.Ports[0].Port = 81
		other = plantest.Create(f.Cluster, other)
		f.settle()
		if got := plantest.Read(f.Cluster, other).Status.LoadBalancer.Ingress; len(got) > 0 {
			t.Errorf("another Service has %v, want no address", got)
		}

		f.useVIP("192.0.2.1:9876") // the node's own address
		f.wantAddresses(i, "192.0.2.100")
		f.useVIP("192.0.2.50:9876")
		f.wantAddresses(i, "192.0.2.50")
	})
}

func TestGatewayOnALentPortIsNotAccepted(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, f *fixture) {
		f.upgrade(0, serving)
		f.useVIP("192.0.2.50:9876")
		f.installGatewayAPI()
		plantest.Edit(f.Cluster, plantest.Read(f.Cluster, plantest.Namespace("other")), func(ns *corev1.Namespace) {
			ns.Annotations = map[string]string{lentports.Annotation: "8080"}
		})
		mail := plantest.Service("mail", intstr.FromInt32(8080))
		mail.Namespace = "other"
		mail.Spec.Type = corev1.ServiceTypeLoadBalancer
		mail.Spec.Ports[0].Port = 8080
		mail = plantest.Create(f.Cluster, mail)
		f.settle()
		if !lentports.Borrows(plantest.Read(f.Cluster, mail)) {
			t.Fatal("the Service has got no port")
		}
		f.custom(gateways, "spec: {gatewayClassName: shepherd, listeners: [{name: http, port: 8080, protocol: HTTP}]}")
		f.upgrade(0, routes.Evidence{8080: routes.PortServed})
		f.wantStatus(gateways, "default", "web", `"reason":"PortUnavailable","status":"False","type":"Accepted"`, "is lent", "!addresses")
		plantest.Remove(f.Cluster, plantest.Read(f.Cluster, mail))
		f.settle()
		f.wantStatus(gateways, "default", "web", `"value":"192.0.2.50"`, "!False")
	})
}
