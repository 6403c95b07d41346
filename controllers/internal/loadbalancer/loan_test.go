package loadbalancer

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const clusterVIP = "10.0.0.100"

// oneVIP is a cluster whose only VIP is that of the sites and the API.
type oneVIP struct {
	*plantest.Cluster
	t       *testing.T
	planner plan.Func
}

func withOneVIP(t *testing.T, test func(*testing.T, *oneVIP)) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		v := &oneVIP{c, t, newBalancerPlanner()}
		c.Config.VIP = netip.MustParseAddrPort(clusterVIP + ":6443")
		c.ReadyNodes("w1", "w2")
		proxy := v.create(wire.IngressNamespace, wire.IngressService, 80, 443, 6443)
		plantest.Edit(c, proxy, func(s *corev1.Service) { s.Spec.LoadBalancerIP = clusterVIP })
		test(t, v)
	})
}

func (v *oneVIP) namespace(name string) *corev1.Namespace {
	if ns := plan.Lookup[*corev1.Namespace](v.World(), res.Namespaces, "", name); ns != nil {
		return ns
	}
	return plantest.Create(v.Cluster, plantest.Namespace(name))
}

func (v *oneVIP) create(namespace, name string, ports ...int32) *corev1.Service {
	time.Sleep(time.Second) // so that it is the youngest
	s := plantest.Service(name, intstr.FromInt32(80))
	s.Namespace, s.Spec.Type, s.Spec.Ports = v.namespace(namespace).Name, corev1.ServiceTypeLoadBalancer, nil
	for _, port := range ports {
		s.Spec.Ports = append(s.Spec.Ports, tcp(port))
	}
	return plantest.Create(v.Cluster, s)
}

func tcp(port int32) corev1.ServicePort {
	return corev1.ServicePort{Name: fmt.Sprint("p", port), Protocol: corev1.ProtocolTCP, Port: port}
}

func (v *oneVIP) lend(namespace, ports string) {
	plantest.Edit(v.Cluster, v.namespace(namespace), func(ns *corev1.Namespace) {
		metav1.SetMetaDataAnnotation(&ns.ObjectMeta, lentports.Annotation, ports)
	})
}

// want compares the Service's addresses and borrowed ports, and looks for a part of a warning about it.
func (v *oneVIP) want(s *corev1.Service, want, warning string) {
	v.t.Helper()
	v.Settle(v.planner)
	s = plantest.Read(v.Cluster, s)
	var words []string
	for _, in := range s.Status.LoadBalancer.Ingress {
		words = append(words, in.IP)
	}
	for _, p := range lentports.Of(s) {
		words = append(words, fmt.Sprint(p.Number))
	}
	if got := strings.Join(words, " "); got != want {
		v.t.Errorf("%s has %q, want %q", s.Name, got, want)
	}
	if _, hasOwner := s.Annotations[resource.AnnotationHolder]; hasOwner && lentports.Borrows(s) {
		v.t.Errorf("%s takes part in the choice of the VIP's owner", s.Name)
	}
	var warnings string
	for stored := range v.Store.View().List(res.Events, s.Namespace) {
		if e, ok := plan.Decode[*corev1.Event](v.World(), stored); ok && e.InvolvedObject.UID == s.UID {
			warnings += e.Message + "\n"
		}
	}
	if !strings.Contains(warnings, warning) {
		v.t.Errorf("%s has no warning with %q: %s", s.Name, warning, warnings)
	}
}

func TestALoanOpensAndClosesAPort(t *testing.T) {
	withOneVIP(t, func(t *testing.T, v *oneVIP) {
		v.lend("home", "5060/udp")
		older, mqtt := v.create("other", "older", 1883), v.create("home", "mqtt", 1883)
		v.want(mqtt, "", "sheepctl annotate namespace home --overwrite shepherd.io/vip-ports=5060/UDP,1883")
		v.lend("home", "1883")
		v.want(mqtt, clusterVIP+" 1883", "")
		v.want(older, "", "not lent to namespace other")
		v.lend("other", "1000-2000")
		time.Sleep(plan.EventRepeatInterval)
		v.want(older, "", "in use by service home/mqtt")

		v.Config.LoadBalancerRange = ranges(t, "10.0.0.50-10.0.0.51")
		v.lend("home", "1883,oops")
		v.want(mqtt, clusterVIP+" 1883", "") // its clients know that address
		v.want(older, "10.0.0.50", "")
		plantest.Edit(v.Cluster, mqtt, func(s *corev1.Service) { s.Spec.Ports = append(s.Spec.Ports, tcp(443)) })
		v.want(mqtt, clusterVIP+" 1883", "never lent")
		v.lend("home", "")
		v.want(mqtt, "10.0.0.51", "")

		plantest.Edit(v.Cluster, older, func(s *corev1.Service) { s.Spec.LoadBalancerIP = clusterVIP })
		v.want(older, clusterVIP+" 1883", "")
		plantest.Edit(v.Cluster, older, func(s *corev1.Service) { s.Spec.LoadBalancerIP = "10.0.0.50" })
		v.want(older, "10.0.0.50", "")
	})
}

func TestFinalizersEndALoan(t *testing.T) {
	withOneVIP(t, func(t *testing.T, v *oneVIP) {
		v.lend("git", "22")
		ssh := v.create("git", "ssh", 22)
		v.want(ssh, clusterVIP+" 22", "")
		plantest.Edit(v.Cluster, ssh, func(s *corev1.Service) { s.Finalizers = []string{cloudFinalizer} })
		v.want(ssh, "", "")
		plantest.Edit(v.Cluster, ssh, func(s *corev1.Service) { s.Finalizers = []string{"example.com/hold"} })
		v.want(ssh, clusterVIP+" 22", "")
		plantest.Edit(v.Cluster, ssh, func(s *corev1.Service) { s.DeletionTimestamp = new(metav1.Now()) })
		v.want(ssh, "", "")
	})
}

func TestPortsThatAreNeverLent(t *testing.T) {
	withOneVIP(t, func(t *testing.T, v *oneVIP) {
		v.lend("home", "1-65535,1-65535/UDP")
		for _, port := range []int32{80, 443, 6443, 9876, 9877, 9878, 10250, 10256, 29000} {
			v.want(v.create("home", fmt.Sprint("own", port), 22, port), "", "never lent")
		}
		quic := v.create("home", "quic", 443)
		plantest.Edit(v.Cluster, quic, func(s *corev1.Service) { s.Spec.Ports[0].Protocol = corev1.ProtocolUDP })
		v.want(quic, "", "never lent")

		local := v.create("home", "local", 25)
		plantest.Edit(v.Cluster, local, func(s *corev1.Service) { s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal })
		v.want(local, "", "externalTrafficPolicy Local")

		first := v.create("home", "first", 8883)
		v.want(first, clusterVIP+" 8883", "")
		plantest.Edit(v.Cluster, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}}, func(n *corev1.Node) {
			gateways := ingress.Evidence{8080: ingress.PortServed, 8883: ingress.PortServed}
			n.Status.Conditions = append(n.Status.Conditions, gateways.Condition())
		})
		v.want(first, clusterVIP+" 8883", "")
		v.want(v.create("home", "late", 8080), "", "in use by a Gateway")
	})
}

func FuzzParseLoan(f *testing.F) {
	for _, text := range []string{"22, 5060/udp,6000-6010", "0", "9-1", "70000", "22/", "-", "22/ICMP"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		ranges, _ := parseLoan(text)
		for _, r := range ranges {
			if r.first < 1 || r.last < r.first || r.last > 65535 || r.protocol == "" {
				t.Errorf("%q lends %+v", text, r)
			}
		}
	})
}
