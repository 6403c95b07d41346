package access

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// SitesVIP returns the ingress Service's address in the family of ip. It fails if another Service has ip.
func SitesVIP(ip netip.Addr, services []corev1.Service) (current netip.Addr, err error) {
	ingress := IngressService(services)
	for i := range services {
		s := &services[i]
		for _, in := range s.Status.LoadBalancer.Ingress {
			switch other, _ := netip.ParseAddr(in.IP); {
			case s == ingress && other.BitLen() == ip.BitLen():
				current = other
			case other == ip && !lentports.Borrows(s):
				return current, fmt.Errorf("the VIP %s belongs to the Service %s/%s: choose an unused address", ip, s.Namespace, s.Name)
			}
		}
	}
	return current, nil
}

// HasFloatingIP reports whether a program moves the VIP, which then needs neither a subnet nor ARP.
func HasFloatingIP(r *session.Connection) bool {
	return slices.ContainsFunc(r.Hosts, func(h *machine.Host) bool {
		return machine.Merged(h.Services[layout.Agent].Settings, h.Services[layout.Agent].Kept, h.Wanted[layout.Agent]).Get("floating-ip-program") != ""
	})
}

// ProbeVIP runs the uploaded program, or else the installed one.
func ProbeVIP(ctx context.Context, h *machine.Host, ip netip.Addr) (report setting.VIPReport, err error) {
	dir := h.Bin
	if h.Version != "" {
		dir = h.Stage
	}
	out, err := h.Output(ctx, dir+"/shepherd", "probe-vip", ip.String())
	if machine.ExitOf(err).Failure.Code == 2 { // an unknown command
		return report, fmt.Errorf("%s: its release cannot serve a VIP: run `sheepctl cluster upgrade` first", h.Label)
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

// CheckAddress lets all machines look for the address. With formerOwner, one of them may still hold it as a VIP.
func CheckAddress(ctx context.Context, r *session.Connection, ip netip.Addr, formerOwner bool) error {
	r.Say("checking that %s is free to be the VIP", ip)
	var mu sync.Mutex
	var views []vipView
	err := machine.Each(r.Reachable(), func(h *machine.Host) error {
		if h.Version == "" && h.Bin == "" {
			return nil
		}
		report, err := ProbeVIP(ctx, h, ip)
		agent := h.Services[layout.Agent]
		mu.Lock()
		defer mu.Unlock()
		views = append(views, vipView{report, h.Label, machine.Listed(agent) || agent.Member()})
		return err
	})
	if err != nil {
		return err
	}
	if formerOwner && slices.ContainsFunc(views, func(v vipView) bool { return slices.Contains(v.Addresses, netip.PrefixFrom(ip, ip.BitLen())) }) {
		return nil
	}
	slices.SortFunc(views, func(a, b vipView) int { return strings.Compare(a.label, b.label) })
	outside, err := judgeAddress(ip, views, HasFloatingIP(r))
	if err == nil && len(outside) > 0 {
		r.Say("warning: %s cannot announce the VIP, which is in another subnet. Keep it away with `sheepctl label node NAME %s=`", dialogue.Some(outside), corev1.LabelNodeExcludeBalancers)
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
		return nil, fmt.Errorf("the VIP %s is not in the subnet of the machines (%s): choose an unused address there. For a cloud's floating IP, give the workers a floating-ip-program", ip, dialogue.Some(subnets))
	}
	return outside, nil
}
