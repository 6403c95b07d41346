package bootstrap

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
)

// servedByNode is the value of wire.LabelServedBy.
const servedByNode = "node"

// planServiceNetwork publishes the service CIDR for the nodes. It also keeps the Service at whose
// cluster IP each node's local DNS server listens.
func planServiceNetwork(w *plan.World, p *plan.Plan, systemLive bool) error {
	if err := planServiceCIDR(w, p); err != nil {
		return err
	}
	dns := endpointslice.ServiceKey(metav1.NamespaceSystem, resource.DNSService)
	if !systemLive || w.View.Get(dns) != nil {
		return nil // it exists; a user may have put another DNS server behind it
	}
	ip := service.Ranges(w).DNSAddress(w.View)
	if ip == "" {
		p.AddProblem(fmt.Errorf("%s: %w in %s", dns, service.ErrNoClusterIP, service.Ranges(w).CIDR))
		return nil
	}
	p.Add(createDNSService(w, ip))
	return nil
}

// wantedCIDRs returns the cluster's CIDRs, with the second family if this server's settings add one.
func wantedCIDRs(w *plan.World, p *plan.Plan, current resource.CIDRs) resource.CIDRs {
	pods, services := w.Config.CIDRs()
	switch {
	case slices.Equal(pods, current.Pods) && slices.Equal(services, current.Services), w.Config.DefaultCIDRs:
	case !slices.Equal(pods[:1], current.Pods) || !slices.Equal(services[:1], current.Services):
		p.AddProblem(fmt.Errorf("the cluster keeps its CIDRs, which can only gain a second IP family: this server has %s and %s; restart it with --cluster-cidr %s --service-cidr %s",
			config.JoinCIDRs(pods), config.JoinCIDRs(services), config.JoinCIDRs(current.Pods), config.JoinCIDRs(current.Services)))
	default:
		return resource.CIDRs{Pods: pods, Services: services}
	}
	return current
}

// planServiceCIDR records the cluster's CIDRs and node masks in the ServiceCIDR object.
func planServiceCIDR(w *plan.World, p *plan.Plan) error {
	cidrs, known := w.KnownCIDRs()
	if !known {
		p.AddProblem(plan.ErrUnknownCIDRs)
		return nil
	}
	wanted := wantedCIDRs(w, p, cidrs)
	record := func(c *networkingv1.ServiceCIDR) {
		c.Spec.CIDRs = strings.Split(config.JoinCIDRs(wanted.Services), ",")
		metav1.SetMetaDataAnnotation(&c.ObjectMeta, wire.AnnotationClusterCIDR, config.JoinCIDRs(wanted.Pods))
		for _, cluster := range wanted.Pods {
			if mask := w.NodeMaskOf(cluster); mask != 0 {
				metav1.SetMetaDataAnnotation(&c.ObjectMeta, config.NodeMaskAnnotation(cluster), strconv.Itoa(mask))
			}
		}
	}
	current, found, err := plan.Get[*networkingv1.ServiceCIDR](w, res.ServiceCIDRs, "", kubernetesService)
	if err != nil {
		return err
	}
	if !found {
		c := &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: kubernetesService}}
		c.Status.Conditions = []metav1.Condition{{Type: networkingv1.ServiceCIDRConditionReady, Status: metav1.ConditionTrue,
			Reason: "InUse", Message: "Services get their addresses from this range", LastTransitionTime: w.Timestamp()}}
		record(c)
		w.PrepareForCreate(c)
		p.Add((&plan.Change{}).Create(c))
		return nil
	}
	updated := current.DeepCopy()
	record(updated)
	if !slices.Equal(current.Spec.CIDRs, updated.Spec.CIDRs) || !maps.Equal(current.Annotations, updated.Annotations) {
		p.Add((&plan.Change{}).Update(current, updated))
	}
	return nil
}

func createDNSService(w *plan.World, ip string) *plan.Change {
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: resource.DNSService, Labels: map[string]string{
			"k8s-app": resource.DNSService, "kubernetes.io/name": "CoreDNS", // other programs look for DNS by these labels
			wire.LabelServedBy: servedByNode,
		}},
		Spec: corev1.ServiceSpec{
			Ports: []corev1.ServicePort{
				{Name: "dns", Protocol: corev1.ProtocolUDP, Port: 53},
				{Name: "dns-tcp", Protocol: corev1.ProtocolTCP, Port: 53},
			},
		},
	}
	service.SetClusterIP(s, ip)
	w.PrepareForCreate(s)
	return (&plan.Change{}).IfNamespaceActive(metav1.NamespaceSystem).Create(s).Reserve(resource.ClusterIPKey(ip), s)
}
