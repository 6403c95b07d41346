package policy

import (
	"slices"

	"golang.org/x/sys/unix"
)

const dnsPort = 53

// dnsPortNames are those of CoreDNS, which no pod of this cluster needs to have.
var dnsPortNames = []string{"dns", "dns-tcp"}

// DeniesOutsideNames reports whether a pod may resolve only the cluster's names. That holds if its policies let it
// reach neither port 53 nor an outside address. Such a pod has no use for outside names, but its queries could
// carry data out of the cluster. Every ipBlock counts as outside.
func (st *State) DeniesOutsideNames(pod *Pod) bool {
	isolated := false
	for _, p := range st.policies {
		if p.Out == nil || p.Namespace != pod.Namespace || !p.Pods.Matches(pod.Labels) {
			continue
		}
		isolated = true
		for i := range p.Out.Rules {
			if r := &p.Out.Rules[i]; r.reachesOutside() || st.reachesDNSPort(p.Namespace, r) {
				return false
			}
		}
	}
	return isolated
}

// reachesOutside reports whether an egress rule allows any address that is not a pod's.
func (r *Rule) reachesOutside() bool {
	hasNumber := slices.ContainsFunc(r.Ports, func(p Ports) bool { return p.Name == "" })
	if len(r.Ports) > 0 && !hasNumber {
		return false // only pods have named ports
	}
	hasBlock := slices.ContainsFunc(r.Peers, func(p Peer) bool { return len(p.Block) > 0 })
	return hasBlock || len(r.Peers) == 0
}

// reachesDNSPort reports whether an egress rule allows port 53 of any peer, with TCP or UDP.
func (st *State) reachesDNSPort(namespace string, r *Rule) bool {
	if len(r.Ports) == 0 {
		return true
	}
	return slices.ContainsFunc(r.Ports, func(p Ports) bool {
		switch {
		case p.Protocol == unix.IPPROTO_SCTP:
			return false
		case p.Name == "":
			return p.First <= dnsPort && dnsPort <= p.Last
		}
		return slices.Contains(dnsPortNames, p.Name) || st.namesDNSPort(namespace, p.Name)
	})
}

// namesDNSPort reports whether a peer of the namespace's policies has that name for port 53.
func (st *State) namesDNSPort(namespace, name string) bool {
	for _, s := range st.slices {
		for _, port := range s.Ports {
			if s.Namespace == namespace && port.Name == name && port.Port == dnsPort {
				return true
			}
		}
	}
	return false
}
