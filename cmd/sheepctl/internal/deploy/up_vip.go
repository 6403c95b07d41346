package deploy

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// checkVIP finds every reason not to give the cluster a new VIP. Each server's own check has
// compared it with the CIDRs and api-address.
func (u *up) checkVIP(ctx context.Context) error {
	first := u.first()
	p, ip, former := planNewVIP(first, u.changes)
	u.show(p)
	u.formerVIP = former
	if !ip.IsValid() {
		return nil
	}
	var services []corev1.Service
	nodes := &corev1.NodeList{}
	if first.member() && first.running != "" {
		var errServices, errNodes error
		services, errServices = u.serviceList(ctx)
		nodes, errNodes = u.nodeList(ctx)
		if err := errors.Join(errServices, errNodes); err != nil {
			return fmt.Errorf("check the VIP: %w", err)
		}
	}
	if len(nodes.Items) == 0 && len(u.services(func(s *service) bool { return s.role == layout.Agent && (listed(s) || s.member()) })) == 0 {
		return fmt.Errorf("the VIP %s needs a machine that runs pods, as its owner: add --workers. For servers alone, use the setting api-address", ip)
	}
	current, err := sitesVIP(ip, services)
	if err != nil {
		return err
	}
	if current != ip { // else the cluster itself responds there
		if err := checkAddress(ctx, u.run, ip, false); err != nil {
			return err
		}
	}
	if current.IsValid() && current != ip {
		u.cost("the sites move from %s to %s, and are down until their DNS records follow. To keep the address, give --vip %[1]s", current, ip)
	}
	return nil
}

// planVIPChange returns the change that gives a server the VIP of the command line, or nil.
func planVIPChange(s *service) (c *change, err error) {
	wanted := s.host.wanted[s.role]
	if wanted[vipKey] == nil || !differs(s.settings, wanted, vipKey) {
		return nil, nil
	}
	c = &change{service: s, oldText: s.config, old: s.settings, keys: []string{vipKey}, next: merged(s.settings, layout.Settings{vipKey: wanted[vipKey]})}
	c.newText, err = layout.Edit([]byte(s.config), c.next)
	return c, err
}
