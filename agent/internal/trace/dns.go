package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/network/dns/responder"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/resolvconf"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
)

// resolve finds the addresses of the call's host as the pod does.
func (t *tracer) resolve() ([]netip.Addr, error) {
	host := t.call.Host
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	names := t.services.Names()
	if !names.Server.IsValid() {
		return nil, fmt.Errorf("the cluster has no DNS server (Service kube-system/kube-dns): give the address of %s instead", host)
	}
	r := resolvconf.ForPod(t.pod, t.Domain, []string{names.Server.String()})
	dnsPolicy := t.pod.Spec.DNSPolicy
	if !resolvconf.UsesClusterDNS(t.pod) && dnsPolicy != corev1.DNSNone || !slices.Contains(r.Servers, names.Server.String()) {
		return nil, fmt.Errorf("pod %s/%s does not use cluster DNS (its dnsPolicy is %s): give the address of %s instead", t.pod.Namespace, t.pod.Name, dnsPolicy, host)
	}
	if !names.Served {
		t.addStep("name", "pods behind Service kube-system/kube-dns replace the node-local DNS server: their responses may differ")
	} else if !t.firewall(t.node(t.pod.Spec.NodeName), t.dnsHook(), true, netip.AddrPortFrom(names.Server, 53)) {
		return nil, nil
	}
	tries := r.Candidates(host)
	found := (&responder.Names{Domain: t.Domain, Services: names.Services}).Find(tries)
	if found == nil {
		return nil, t.resolveError(names.Services, tries)
	}
	text := fmt.Sprintf("%s is %s (try %d of %d)", host, found.Name, slices.Index(tries, found.Name)+1, len(tries))
	for _, a := range found.Aliases {
		text += ", an alias (CNAME) for " + a
	}
	if found.Outside {
		t.addStep("name", "%s", text)
		return nil, t.end(false, "upstream DNS servers resolve that name: trace the address that they return")
	}
	t.addStep("name", "%s: %s", text, addressList(found.Addresses))
	return found.Addresses, nil
}

// dnsHook is where the node's firewall sees the pod's DNS traffic. The node forwards queries to the
// network namespace of its DNS server, and a pod on the host's network gets the responses as input.
func (t *tracer) dnsHook() string {
	if t.pod.Spec.HostNetwork {
		return "input"
	}
	return "forward"
}

// resolveError explains why no candidate name resolves.
func (t *tracer) resolveError(known []responder.Service, tries []string) error {
	for _, s := range known {
		full := s.Name + "." + s.Namespace + ".svc." + t.Domain + "."
		if !s.Address.IsValid() && s.External == "" && len(s.Endpoints) == 0 && slices.Contains(tries, full) {
			return fmt.Errorf("%s does not resolve: Service %s/%s is headless and has no ready endpoint", t.call.Host, s.Namespace, s.Name)
		}
	}
	pod := &policy.Pod{Namespace: t.pod.Namespace, Labels: podrun.PolicyLabels(t.pod)}
	if !t.pod.Spec.HostNetwork && t.policies.DeniesOutsideNames(pod) {
		return fmt.Errorf("no Service has the name %s, and the pod's NetworkPolicies deny external names: "+
			"allow egress to port 53", t.call.Host)
	}
	return fmt.Errorf("no Service has the name %s (tried %s): for an external name, give its address instead", t.call.Host, strings.Join(tries, " "))
}

func addressList(list []netip.Addr) string {
	var out []string
	for _, a := range list {
		out = append(out, a.String())
	}
	return strings.Join(out, ", ")
}
