package plan

import (
	"errors"
	"net/netip"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// The CIDRs and the node masks belong to the cluster: its first leader records them in the ServiceCIDR, and later
// leaders follow that. A server may have joined without the settings, and its defaults depend on its machine.
//
// Up to v0.11.0, an IPv4 cluster recorded no pod CIDR, and each leader wrote its own service CIDR. Such a cluster
// gets its record from the first leader whose settings fit its nodes and the Service default/kubernetes.

// ErrUnknownCIDRs is the problem of a leader for which KnownCIDRs reports false.
var ErrUnknownCIDRs = errors.New("the leader's --cluster-cidr or --service-cidr is not the one that the nodes and Services use, " +
	"so no node gets a pod CIDR: restart that server with the values with which the cluster was created")

// CIDRs returns the CIDRs that the cluster uses.
func (w *World) CIDRs() resource.CIDRs {
	cidrs, _ := w.KnownCIDRs()
	return cidrs
}

// KnownCIDRs is CIDRs, and reports false if the cluster has no record and the leader's settings do not fit it.
// Then no pod CIDR may be allocated or recorded.
func (w *World) KnownCIDRs() (cidrs resource.CIDRs, known bool) {
	var own resource.CIDRs
	own.Pods, own.Services = w.Config.CIDRs()
	published, err := resource.PublishedCIDRs(w.View)
	switch {
	case err != nil:
		w.Err = err
	case len(published.Pods) > 0:
		return published, true
	case len(published.Services) == 0 && w.View.Get(fsm.Key{Resource: res.Services, Namespace: "default", Name: "kubernetes"}) == nil:
		return own, true // a new cluster; the first release wrote no ServiceCIDR
	}
	preset := config.Default()
	pods, services := preset.ClusterCIDR, preset.ServiceCIDR
	for i := range own.Pods {
		if own.Pods[i].Addr().Is4() {
			pods, services = own.Pods[i], own.Services[i]
		}
	}
	ofNodes := w.nodeCIDRs(pods)
	isOutside := func(cidr netip.Prefix) bool { return !pods.Overlaps(cidr) }
	podsFit := !slices.ContainsFunc(ofNodes, isOutside)
	if !w.Config.DefaultCIDRs { // an earlier leader without the setting may have allocated some
		podsFit = podsFit || slices.ContainsFunc(ofNodes, pods.Overlaps)
	}
	servicesFit := w.hasServicesIn(services, published.Services)
	if !servicesFit && len(published.Services) > 0 {
		services = published.Services[0]
		servicesFit = len(ofNodes) > 0 && w.hasServicesIn(services, published.Services) // without nodes, nothing speaks for pods
	}
	return resource.CIDRs{Pods: []netip.Prefix{pods}, Services: []netip.Prefix{services}}, servicesFit && podsFit
}

// hasServicesIn reports whether a cluster without a record was created with a service CIDR.
func (w *World) hasServicesIn(cidr netip.Prefix, published []netip.Prefix) bool {
	if api := Lookup[*corev1.Service](w, res.Services, "default", "kubernetes"); api != nil {
		return api.Spec.ClusterIP == cidr.Addr().Next().String()
	}
	return slices.Contains(published, cidr)
}

// nodeCIDRs returns the nodes' pod CIDRs that have the family of a cluster CIDR.
func (w *World) nodeCIDRs(cluster netip.Prefix) (cidrs []netip.Prefix) {
	for _, node := range w.AllNodes() {
		for _, text := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
			if cidr, err := netip.ParsePrefix(text); err == nil && cidr.Addr().Is6() == cluster.Addr().Is6() {
				cidrs = append(cidrs, cidr)
			}
		}
	}
	return cidrs
}

// NodeMaskOf returns the prefix length of a node's part of one of the cluster's pod CIDRs, or 0 if the leader cannot
// know it. Parts of two sizes would overlap.
func (w *World) NodeMaskOf(cluster netip.Prefix) int {
	if record := Lookup[*networkingv1.ServiceCIDR](w, res.ServiceCIDRs, "", "kubernetes"); record != nil {
		if mask, err := strconv.Atoi(record.Annotations[config.NodeMaskAnnotation(cluster)]); err == nil {
			return mask
		}
	}
	own := w.Config.NodeMaskOf(cluster)
	parts := slices.DeleteFunc(w.nodeCIDRs(cluster), func(cidr netip.Prefix) bool { return !cluster.Overlaps(cidr) })
	if len(parts) > 0 && !slices.ContainsFunc(parts, func(cidr netip.Prefix) bool { return cidr.Bits() == own }) {
		return parts[0].Bits()
	}
	if pods, _ := w.Config.CIDRs(); len(parts) == 0 && !slices.Contains(pods, cluster) {
		return 0
	}
	return own
}
