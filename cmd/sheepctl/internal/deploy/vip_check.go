package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// sitesVIP returns the ingress Service's address in the family of ip. It fails if another Service has ip.
func sitesVIP(ip netip.Addr, services []corev1.Service) (current netip.Addr, err error) {
	ingress := ingressService(services)
	for i := range services {
		s := &services[i]
		for _, in := range s.Status.LoadBalancer.Ingress {
			switch other, _ := netip.ParseAddr(in.IP); {
			case s == ingress && other.BitLen() == ip.BitLen():
				current = other
			case other == ip:
				return current, fmt.Errorf("the VIP %s belongs to the Service %s/%s: choose an unused address", ip, s.Namespace, s.Name)
			}
		}
	}
	return current, nil
}

// hasFloatingIP reports whether a program moves the VIP, which then needs neither a subnet nor ARP.
func hasFloatingIP(r *run) bool {
	return slices.ContainsFunc(r.hosts, func(h *host) bool {
		return merged(h.services[layout.Agent].settings, h.services[layout.Agent].kept, h.wanted[layout.Agent]).Get("floating-ip-program") != ""
	})
}

// probeVIP runs the uploaded program, or else the installed one.
func probeVIP(ctx context.Context, h *host, ip netip.Addr) (report setting.VIPReport, err error) {
	dir := h.bin
	if h.version != "" {
		dir = h.stage
	}
	out, err := h.output(ctx, dir+"/shepherd", "probe-vip", ip.String())
	if exitOf(err).failure.Code == 2 { // an unknown command
		return report, fmt.Errorf("%s: its release cannot serve a VIP: run `sheepctl cluster upgrade` first", h.label)
	}
	if err == nil {
		err = json.Unmarshal([]byte(out), &report)
	}
	return report, err
}

// vipView is one machine's report.
type vipView struct {
	setting.VIPReport
	label string
	node  bool // it runs pods, so it may own the VIP
}

// checkAddress lets all machines look for the address. With formerOwner, one of them may still hold it as a VIP.
func checkAddress(ctx context.Context, r *run, ip netip.Addr, formerOwner bool) error {
	r.say("checking that %s is free to be the VIP", ip)
	var mu sync.Mutex
	var views []vipView
	err := each(r.reachable(), func(h *host) error {
		if h.version == "" && h.bin == "" {
			return nil
		}
		report, err := probeVIP(ctx, h, ip)
		agent := h.services[layout.Agent]
		mu.Lock()
		defer mu.Unlock()
		views = append(views, vipView{report, h.label, listed(agent) || agent.member()})
		return err
	})
	if err != nil {
		return err
	}
	if formerOwner && slices.ContainsFunc(views, func(v vipView) bool { return slices.Contains(v.Addresses, netip.PrefixFrom(ip, ip.BitLen())) }) {
		return nil
	}
	slices.SortFunc(views, func(a, b vipView) int { return strings.Compare(a.label, b.label) })
	outside, err := judgeAddress(ip, views, hasFloatingIP(r))
	if err == nil && len(outside) > 0 {
		r.say("warning: %s cannot announce the VIP, which is in another subnet. Keep it away with `sheepctl label node NAME %s=`", some(outside), corev1.LabelNodeExcludeBalancers)
	}
	return err
}

// judgeAddress says why the address cannot be the VIP. Otherwise it returns the nodes outside its subnet.
func judgeAddress(ip netip.Addr, views []vipView, floating bool) (outside []string, err error) {
	for _, v := range views {
		if v.Has(ip) {
			return nil, fmt.Errorf("the VIP %s is an address of %s: choose an unused one, because it moves between the machines", ip, v.label)
		}
	}
	if floating {
		return nil, nil
	}
	var subnets []string
	anyNode, onLink := slices.ContainsFunc(views, func(v vipView) bool { return v.node }), false
	for _, v := range views {
		subnet := v.Subnet(ip).Masked()
		switch {
		case !subnet.IsValid():
			if v.node {
				outside = append(outside, v.label)
			}
			for _, own := range v.Addresses {
				if text := own.Masked().String(); !own.IsSingleIP() && !slices.Contains(subnets, text) {
					subnets = append(subnets, text)
				}
			}
		case ip == subnet.Addr():
			return nil, fmt.Errorf("the VIP %s is the network address of %s: choose an unused host address", ip, subnet)
		case ip.Is4() && !subnet.Contains(ip.Next()):
			return nil, fmt.Errorf("the VIP %s is the broadcast address of %s: choose an unused host address", ip, subnet)
		case v.Neighbour != "":
			return nil, fmt.Errorf("the VIP %s is in use: the machine with the hardware address %s responds for it to %s. Choose an unused address", ip, v.Neighbour, v.label)
		case v.node || !anyNode:
			onLink = true
		}
	}
	if !onLink {
		return nil, fmt.Errorf("the VIP %s is not in the subnet of the machines (%s): choose an unused address there. For a cloud's floating IP, give the workers a floating-ip-program", ip, some(subnets))
	}
	return outside, nil
}
