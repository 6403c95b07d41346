package controllers

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// servedByNode is the value of wire.LabelServedBy.
	servedByNode = "node"
)

// planServiceNetwork tells the nodes the range of service addresses. It also keeps the
// Service at whose address every node answers its pods' DNS questions.
func (w *world) planServiceNetwork(p *plan, systemLive bool) error {
	if err := w.planServiceCIDR(p); err != nil {
		return err
	}
	dns := serviceKey(metav1.NamespaceSystem, resource.DNSService)
	if !systemLive || w.view.Get(dns) != nil {
		return nil // it is there; somebody may have put another DNS server behind it
	}
	ip := w.serviceRanges().DNSAddress(w.view)
	if ip == "" {
		p.problem(fmt.Errorf("%s: %w in %s", dns, errNoClusterIP, w.config.ServiceCIDR))
		return nil
	}
	p.add(w.createDNSService(ip))
	return nil
}

// planServiceCIDR keeps the object that says which range this server was started with.
func (w *world) planServiceCIDR(p *plan) error {
	cidrs := []string{w.config.ServiceCIDR.String()}
	current, found, err := get[*networkingv1.ServiceCIDR](w, resServiceCIDRs, "", kubernetesService)
	switch {
	case err != nil:
		return err
	case !found:
		c := &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: kubernetesService}, Spec: networkingv1.ServiceCIDRSpec{CIDRs: cidrs}}
		c.Status.Conditions = []metav1.Condition{{Type: networkingv1.ServiceCIDRConditionReady, Status: metav1.ConditionTrue,
			Reason: "InUse", Message: "Services get their addresses from this range", LastTransitionTime: w.stamp()}}
		w.born(c)
		p.add((&change{}).create(c))
	case !slices.Equal(current.Spec.CIDRs, cidrs):
		updated := current.DeepCopy()
		updated.Spec.CIDRs = cidrs
		p.add((&change{}).update(current, updated))
	}
	return nil
}

func (w *world) createDNSService(ip string) *change {
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: resource.DNSService, Labels: map[string]string{
			"k8s-app": resource.DNSService, "kubernetes.io/name": "CoreDNS", // other programs look for DNS by these labels
			wire.LabelServedBy: servedByNode,
		}},
		Spec: corev1.ServiceSpec{
			ClusterIP: ip, ClusterIPs: []string{ip},
			Ports: []corev1.ServicePort{
				{Name: "dns", Protocol: corev1.ProtocolUDP, Port: 53},
				{Name: "dns-tcp", Protocol: corev1.ProtocolTCP, Port: 53},
			},
		},
	}
	w.born(service)
	return (&change{}).namespace(metav1.NamespaceSystem).create(service).reserve(resource.ClusterIPKey(ip), service)
}

func serviceKey(namespace, name string) fsm.Key {
	return fsm.Key{Resource: resServices, Namespace: namespace, Name: name}
}
