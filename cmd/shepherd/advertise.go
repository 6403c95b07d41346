package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sort"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/sourceip"
)

var errNoRoute = errors.New("there is no default route")

// advertisedHost chooses the address of a server that listens on all interfaces. A member keeps
// its address, memberAt, while the machine has it. A new one uses the interface that leads to the others.
func (s *settings) advertisedHost(memberAt string) (string, error) {
	own, err := listing.Whole(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return "", fmt.Errorf("list addresses: %w", err)
	}
	if ip := net.ParseIP(memberAt); ip.IsGlobalUnicast() && slices.ContainsFunc(own, func(a netlink.Addr) bool { return a.IP.Equal(ip) }) {
		return memberAt, nil
	}
	fallback, err := defaultSource(s.prefersIPv6())
	towards := ""
	if len(s.Join) == 0 && net.ParseIP(memberAt).IsGlobalUnicast() { // the first server stays in its network
		if source, err := sourceTowards(net.JoinHostPort(memberAt, defaultPort)); err == nil && source.IsGlobalUnicast() {
			towards = source.String()
		}
	}
	for _, server := range s.Join {
		switch source, err := sourceTowards(server); {
		case err != nil:
			s.warn("advertise", "its default does not consider --join %s: %w", server, err)
		case s.prefersIPv6() && source.To4() != nil:
		case source.IsGlobalUnicast() && (towards == "" || towards == fallback): // a specific route says more
			towards = source.String()
		}
	}
	if towards != "" {
		return towards, nil
	}
	if errors.Is(err, errNoRoute) && s.Mode == modeStandalone {
		return "127.0.0.1", nil // nobody else can come
	}
	if i := slices.IndexFunc(own, func(a netlink.Addr) bool { return a.IP.IsPrivate() }); i >= 0 && err == nil && !net.ParseIP(fallback).IsPrivate() {
		s.advise("advertise", fmt.Sprintf("using %s, the public address of the default route", fallback),
			fmt.Sprintf("if the other machines use a private network, give this one's address there, such as --advertise %s", own[i].IP))
	}
	return fallback, err
}

// sourceTowards is this machine's address on the route to HOST:PORT.
func sourceTowards(address string) (net.IP, error) {
	source, err := sourceip.Towards("udp4", address)
	if err != nil {
		source, err = sourceip.Towards("udp", address)
	}
	return source.AsSlice(), err
}

// defaultSource is the address that this machine uses towards its default
// route. Two equally good routes are an error: taking one of them would be a
// guess that shows only when the other network fails.
func defaultSource(ipv6First bool) (string, error) {
	families := []int{netlink.FAMILY_V4, netlink.FAMILY_V6}
	if ipv6First {
		slices.Reverse(families)
	}
	for _, family := range families {
		routes, err := listing.Whole(func() ([]netlink.Route, error) { return netlink.RouteList(nil, family) })
		if err != nil {
			return "", fmt.Errorf("list routes: %w", err)
		}
		if routes = defaultRoutes(routes); len(routes) == 0 {
			continue
		}
		if len(routes) > 1 {
			return "", fmt.Errorf("there are %d equal default routes (%s)", len(routes), describeRoutes(routes))
		}
		return sourceOf(routes[0], family)
	}
	return "", errNoRoute
}

// reserved are addresses of the local network that no load balancer may get: the one of
// the API, and those of the routers that this machine uses.
func (s *settings) reserved(routes []netlink.Route) (list []netip.Addr) {
	if ip, err := netip.ParseAddr(s.APIAddress); err == nil { // else there is none: complete has checked it
		list = append(list, ip)
	}
	for _, r := range routes {
		gateways := []net.IP{r.Gw}
		for _, hop := range r.MultiPath {
			gateways = append(gateways, hop.Gw)
		}
		for _, gateway := range gateways {
			if ip, ok := netip.AddrFromSlice(gateway); ok {
				list = append(list, ip.Unmap())
			}
		}
	}
	return list
}

// defaultRoutes are those with the best metric.
func defaultRoutes(all []netlink.Route) []netlink.Route {
	var best []netlink.Route
	for _, r := range all {
		if r.Dst != nil && !(r.Dst.IP.IsUnspecified() && isZero(r.Dst.Mask)) {
			continue
		}
		switch {
		case len(best) == 0 || r.Priority < best[0].Priority:
			best = []netlink.Route{r}
		case r.Priority == best[0].Priority:
			best = append(best, r)
		}
	}
	return best
}

func isZero(m net.IPMask) bool {
	ones, _ := m.Size()
	return ones == 0
}

func describeRoutes(routes []netlink.Route) string {
	var out []string
	for _, r := range routes {
		name := fmt.Sprintf("interface %d", r.LinkIndex)
		if link, err := netlink.LinkByIndex(r.LinkIndex); err == nil {
			name = link.Attrs().Name
		}
		out = append(out, fmt.Sprintf("via %v on %s", r.Gw, name))
	}
	sort.Strings(out)
	return strings.Join(out, ", ")
}

// sourceOf asks the kernel, which sends nothing for an unconnected protocol.
func sourceOf(r netlink.Route, family int) (string, error) {
	if r.Src != nil {
		return r.Src.String(), nil
	}
	probe := "192.0.2.1:9" // addresses for documentation: nobody is there
	if family == netlink.FAMILY_V6 {
		probe = "[2001:db8::1]:9"
	}
	source, err := sourceTowards(probe)
	if err != nil {
		return "", fmt.Errorf("find the source address of the default route: %w", err)
	}
	return source.String(), nil
}
