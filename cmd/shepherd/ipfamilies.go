package main

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// ipPairType is the type of the flags that take a value for each IP family.
const ipPairType = "ipPair"

// ipPair is a flag value with one IP or CIDR, or one of each family, separated by a comma.
type ipPair[T interface {
	IsValid() bool
	String() string
}] struct {
	primary, secondary *T
	parse              func(string) (T, error)
}

func (*ipPair[T]) Type() string { return ipPairType }

func (p *ipPair[T]) String() string {
	var texts []string
	for _, value := range []*T{p.primary, p.secondary} {
		if value != nil && (*value).IsValid() {
			texts = append(texts, (*value).String())
		}
	}
	return strings.Join(texts, ",")
}

func (p *ipPair[T]) Set(text string) (err error) {
	var values [2]T
	items := strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
	if len(items) > 2 || len(items) == 2 && strings.Contains(items[0], ":") == strings.Contains(items[1], ":") {
		return errors.New("it takes at most one value for each IP family")
	}
	for i, item := range items {
		if values[i], err = p.parse(item); err != nil {
			return err
		}
	}
	*p.primary, *p.secondary = values[0], values[1]
	return nil
}

func parseNodeIP(text string) (netip.Addr, error) {
	ip, err := netip.ParseAddr(text)
	if err == nil && ip.Is6() && (ip.Is4In6() || ip.Zone() != "" || ip.IsLinkLocalUnicast() || ip.IsUnspecified() || ip.IsMulticast()) {
		err = errors.New("an IPv6 node IP must be a unique local or global address")
	}
	return ip, err
}

// prefersIPv6 reports whether the given CIDRs make IPv6 the primary family.
func (s *settings) prefersIPv6() bool {
	return s.controllers.ClusterCIDR.Addr().Is6() || s.controllers.ServiceCIDR.Addr().Is6()
}

// completeCIDRs gives a CIDR setting that was left out the families of the other one. Without both,
// the family is that of the advertise address.
func (s *settings) completeCIDRs(bad complain) {
	c := &s.controllers
	advertised, _ := netip.ParseAddr(hostOf(s.Advertise)) // zero for a name
	advertised = advertised.Unmap()
	like := func(other netip.Prefix, name string) netip.Prefix {
		if !other.IsValid() {
			return netip.Prefix{}
		}
		return netip.MustParsePrefix(setting.DefaultCIDR(name, other.Addr().Is6()))
	}
	switch pods, services := s.isSet("cluster-cidr"), s.isSet("service-cidr"); {
	case pods && services:
	case pods:
		c.ServiceCIDR, c.SecondaryServiceCIDR = like(c.ClusterCIDR, "service-cidr"), like(c.SecondaryClusterCIDR, "service-cidr")
	case services && c.ServiceCIDR.IsValid():
		c.ClusterCIDR, c.SecondaryClusterCIDR = like(c.ServiceCIDR, "cluster-cidr"), like(c.SecondaryServiceCIDR, "cluster-cidr")
	case !services && s.isServer() && advertised.Is6():
		c.ClusterCIDR = netip.MustParsePrefix(setting.DefaultCIDR("cluster-cidr", true))
		c.ServiceCIDR = like(c.ClusterCIDR, "service-cidr")
	}
	if !s.isServer() || s.cleanup || !advertised.IsGlobalUnicast() || !c.ServiceCIDR.IsValid() || advertised.Is6() == c.ServiceCIDR.Addr().Is6() {
		return
	}
	problem := fmt.Sprintf("pods cannot reach this server through the Service kubernetes, because %s and the first service CIDR, %s, are of different IP families",
		advertised, c.ServiceCIDR)
	const remedy = "give an address of that family, or list the other family's CIDRs first"
	// A member must start, and so must what earlier releases accepted.
	if member, _ := join.PeekServer(s.DataDir); member == "" && (s.prefersIPv6() || c.SecondaryServiceCIDR.IsValid()) {
		bad("advertise", "%s; %s", problem, remedy)
	} else {
		s.advise("advertise", problem, remedy)
	}
}
