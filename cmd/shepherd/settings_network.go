package main

import (
	"net/netip"

	"github.com/spf13/pflag"
)

func (s *settings) networkFlags(f *pflag.FlagSet) {
	a := &s.agent
	f.Var(&ipPair[netip.Addr]{&a.NodeIP, &a.SecondaryNodeIP, parseNodeIP}, "node-ip", "IP that this node advertises, or one of each family (default: the source address of the route to the first server)")
	f.Var(&ipPair[netip.Addr]{&a.NodeExternalIP, &a.SecondaryNodeExternalIP, parseNodeIP}, "node-external-ip", "public IP of this node, or one of each family, also behind 1:1 NAT; Ingresses and load balancers list it instead of the node IP")
	f.StringVar(&a.FloatingIPProgram, "floating-ip-program", "", "program that makes your provider route a VIP to this machine; a new owner runs it as root, with the VIP as its argument (default: VIPs move by ARP)")
	f.DurationVar(&a.FloatingIPTimeout, "floating-ip-timeout", a.FloatingIPTimeout, "timeout for one run of --floating-ip-program")
	f.IPNetSliceVar(&a.MasqueradeExempt, "masquerade-exempt", nil, "CIDRs outside the cluster that may connect to cluster IPs and pod IPs, and that pods reach without masquerading (SNAT); they need a route to the pod CIDR")
	f.IntVar(&a.PodMTU, "pod-mtu", 0, "MTU of the pods' interfaces (default: the smallest of the uplink and the paths to other nodes)")
	f.StringVar(&a.PodTunnel, "pod-tunnel", "auto", "when pod traffic between nodes uses WireGuard: auto (where a node IP is public, or pod IPs are not routable) or always")
	f.StringVar(&a.HostFirewall, "host-firewall", "auto", "auto: keep a rule that accepts the cluster's traffic in each default-deny chain of the host's firewall; off: leave it alone")
	f.BoolVar(&a.ExternalIPs, "external-ips", false, "accept spec.externalIPs of Services (a server) and forward them to their pods (an agent); anyone who can create Services can then take over any address (CVE-2020-8554)")
	f.StringSliceVar(&a.DNS.Servers, "dns-servers", nil, "ADDRESS[:PORT] of the upstream DNS servers to which the node-local DNS server forwards external names (default: the host's)")
	f.Var(&dnsZones{&a.DNS.Zones}, "dns-zone", "DNS stub zones with their own upstream servers, ZONE=ADDRESS[:PORT]; more addresses after a comma")
	f.StringVar(&a.DNS.Domain, "dns-domain", a.DNS.Domain, "DNS domain of the cluster")
	f.StringVar(&a.DNSPath, "dns", "", "path of shepherd-dns (default: beside this binary)")
}
