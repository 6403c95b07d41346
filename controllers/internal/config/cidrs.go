package config

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// CIDRs returns the configured CIDRs for pod IPs and cluster IPs, the primary family first.
func (c *Config) CIDRs() (pods, services []netip.Prefix) {
	pods, services = []netip.Prefix{c.ClusterCIDR}, []netip.Prefix{c.ServiceCIDR}
	if c.SecondaryClusterCIDR.IsValid() {
		pods = append(pods, c.SecondaryClusterCIDR)
	}
	if c.SecondaryServiceCIDR.IsValid() {
		services = append(services, c.SecondaryServiceCIDR)
	}
	return pods, services
}

// JoinCIDRs formats a list as the flags take it.
func JoinCIDRs(list []netip.Prefix) string {
	texts := make([]string, len(list))
	for i, cidr := range list {
		texts[i] = cidr.String()
	}
	return strings.Join(texts, ",")
}

// NodeMaskOf returns the prefix length of a node's part of a cluster CIDR.
func (c *Config) NodeMaskOf(cluster netip.Prefix) int {
	if cluster.Addr().Is6() {
		return c.NodeMaskIPv6
	}
	return c.NodeMask
}

// NodeMaskAnnotation returns the key under which the ServiceCIDR records the node mask of a cluster CIDR.
func NodeMaskAnnotation(cluster netip.Prefix) string {
	return "shepherd.io/" + NodeMaskSetting(cluster)
}

// NodeMaskSetting returns the name of the setting for the node mask of a cluster CIDR.
func NodeMaskSetting(cluster netip.Prefix) string {
	if cluster.Addr().Is6() {
		return "node-mask-ipv6"
	}
	return "node-mask"
}

func validateCIDRs(c *Config) error {
	pods, services := c.CIDRs()
	if err := validateCIDRList("cluster CIDR", pods); err != nil {
		return err
	}
	if err := validateCIDRList("service CIDR", services); err != nil {
		return err
	}
	if !slices.EqualFunc(pods, services, func(a, b netip.Prefix) bool { return a.Addr().Is4() == b.Addr().Is4() }) {
		return fmt.Errorf("controllers: --cluster-cidr %s and --service-cidr %s must have the same IP families in the same order", JoinCIDRs(pods), JoinCIDRs(services))
	}
	for i := range pods {
		if err := validateFamily(c, pods[i], services[i]); err != nil {
			return fmt.Errorf("controllers: %w", err)
		}
	}
	return validateVIP(c.VIP.Addr(), pods[0], services[0])
}

// validateVIP takes the CIDRs of the primary family: only that has endpoints for the API.
func validateVIP(vip netip.Addr, pods, services netip.Prefix) error {
	switch {
	case !vip.IsValid():
	case vip.Is4() != pods.Addr().Is4():
		return fmt.Errorf("--vip %s must be of the cluster's primary IP family, that of the pod CIDR %s", vip, pods)
	case pods.Contains(vip) || services.Contains(vip):
		return fmt.Errorf("--vip %s must be in the local network, outside the pod CIDR (%s) and the service CIDR (%s)", vip, pods, services)
	}
	return nil
}

func validateCIDRList(name string, list []netip.Prefix) error {
	for _, cidr := range list {
		switch ip := cidr.Addr(); {
		case !cidr.IsValid():
			return fmt.Errorf("controllers: %s is missing", name)
		case cidr != cidr.Masked():
			return fmt.Errorf("controllers: %s %s has host bits set; the network is %s", name, cidr, cidr.Masked())
		case ip.Is6() && (ip.Is4In6() || !ip.IsGlobalUnicast()):
			return fmt.Errorf("controllers: %s %s must be a unique local or global IPv6 network, such as one in fd00::/8", name, cidr)
		}
	}
	if len(list) == 2 && list[0].Addr().Is4() == list[1].Addr().Is4() {
		return fmt.Errorf("controllers: %s %s must have one CIDR of each IP family", name, JoinCIDRs(list))
	}
	return nil
}

// validateFamily checks the settings of one IP family.
func validateFamily(c *Config, pods, services netip.Prefix) error {
	longest, maskName := 30, "node mask"
	if pods.Addr().Is6() {
		longest, maskName = 124, "--node-mask-ipv6"
	}
	switch mask := c.NodeMaskOf(pods); {
	case pods.Overlaps(services):
		return fmt.Errorf("cluster CIDR %s and service CIDR %s overlap", pods, services)
	case services.Bits() > longest:
		return fmt.Errorf("service CIDR %s is too small", services)
	case pods.Bits() > longest:
		return fmt.Errorf("cluster CIDR %s is too small", pods)
	case pods.Addr().Is6() && mask == pods.Bits():
		return fmt.Errorf("cluster CIDR %s is enough for only one node, which gets a /%d: give a shorter prefix, or a longer %s", pods, mask, maskName)
	case mask < pods.Bits() || mask > longest:
		return fmt.Errorf("%s must be between %d and %d, not %d", maskName, pods.Bits(), longest, mask)
	}
	for _, r := range c.LoadBalancerRange {
		if r.overlaps(pods) || r.overlaps(services) {
			return fmt.Errorf("load balancer range %s-%s must be in the local network, outside the pod CIDR (%s) and the service CIDR (%s)", r.First, r.Last, pods, services)
		}
	}
	return nil
}
