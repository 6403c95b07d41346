package plan

import (
	"net/netip"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// CIDRs returns the CIDRs that the cluster uses. An IPv4 cluster follows the leader's settings. Once
// there is IPv6, the ServiceCIDR decides: the servers' settings differ while they are restarted with a
// second family, and their defaults depend on the machine.
func (w *World) CIDRs() resource.CIDRs {
	var own resource.CIDRs
	own.Pods, own.Services = w.Config.CIDRs()
	published, err := resource.PublishedCIDRs(w.View)
	switch {
	case err != nil:
		w.Err = err
	case len(published.Pods) > 0:
		return published
	case len(published.Services) == 0 && w.View.Get(fsm.Key{Resource: res.Services, Namespace: "default", Name: "kubernetes"}) == nil:
		return own // a new cluster; the first release wrote no ServiceCIDR
	}
	preset := config.Default()
	ipv4 := resource.CIDRs{Pods: []netip.Prefix{preset.ClusterCIDR}, Services: []netip.Prefix{preset.ServiceCIDR}}
	for i, pods := range own.Pods {
		if pods.Addr().Is4() {
			ipv4.Pods[0], ipv4.Services[0] = pods, own.Services[i]
		}
	}
	if own.Services[0].Addr().Is6() && len(published.Services) > 0 {
		ipv4.Services = published.Services
	}
	return ipv4
}
