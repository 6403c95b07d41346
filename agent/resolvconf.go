package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Files of this machine that say whom it asks for names.
const (
	machineResolvConf = "/etc/resolv.conf"
	// upstreamResolvConf names the servers behind systemd-resolved, which answers
	// on a loopback address that means something else in a pod.
	upstreamResolvConf = "/run/systemd/resolve/resolv.conf"
)

// Limits of a pod's resolv.conf: resolvers take no more servers, and old ones no
// more domains than fit.
const (
	maxNameservers = 3
	maxSearches    = 32
	maxSearchChars = 2048
)

// resolver is the content of a resolv.conf.
type resolver struct{ servers, searches, options []string }

// resolvConf is the pod's /etc/resolv.conf by its DNS policy: the cluster's
// name server, the machine's, or none but those of dnsConfig. Without a name
// server of the cluster there are those of the machine, from the first file that
// a pod can use.
func resolvConf(pod *corev1.Pod, domain string, cluster []string, machineFiles ...string) *resolver {
	var r resolver
	policy := pod.Spec.DNSPolicy
	switch {
	case policy == corev1.DNSNone:
	case asksCluster(pod) && len(cluster) > 0:
		r.servers = slices.Clone(cluster)
		r.searches = []string{pod.Namespace + ".svc." + domain, "svc." + domain, domain}
		r.searches = appendNew(r.searches, machineResolver(pod, machineFiles).searches)
		r.options = []string{"ndots:5"}
	default:
		r = machineResolver(pod, machineFiles)
		if !pod.Spec.HostNetwork && r.local() && len(cluster) > 0 {
			r.servers = slices.Clone(cluster) // which asks them
		}
	}
	if c := pod.Spec.DNSConfig; c != nil {
		r.servers = appendNew(r.servers, c.Nameservers)
		r.searches = appendNew(r.searches, c.Searches)
		for _, o := range c.Options {
			text := o.Name
			if o.Value != nil {
				text += ":" + *o.Value
			}
			r.options = slices.DeleteFunc(r.options, func(s string) bool { return s == o.Name || strings.HasPrefix(s, o.Name+":") })
			r.options = append(r.options, text)
		}
	}
	return &r
}

// errNoNames says that Services are not known yet.
var errNoNames = errors.New("cluster DNS address unknown: Services have not synced yet")

// resolvConf is what the pod is to have now.
func (w *podWorker) resolvConf(pod *corev1.Pod) (string, error) {
	servers, ok := w.m.names.servers()
	if !ok && asksCluster(pod) {
		return "", errNoNames
	}
	r := resolvConf(pod, w.m.cfg.DNS.Domain, servers, machineResolvConf, upstreamResolvConf)
	left, text := r.limit(), r.String()
	if len(left) > 0 && text != w.resolver {
		w.m.events.event(pod, "", corev1.EventTypeWarning, "DNSConfigForming", "resolv.conf limits exceeded, omitted: %s", strings.Join(left, " "))
	}
	return text, nil
}

// refreshNames brings the resolv.conf of a running pod up to date: that of an
// earlier version, and the machine's own, which changes with its networks.
func (w *podWorker) refreshNames(ctx context.Context, pod *corev1.Pod) {
	text, err := w.resolvConf(pod)
	if err != nil || text == w.resolver {
		return
	}
	if err := w.m.runtime.SetResolvConf(ctx, w.uid, text); err != nil {
		if ctx.Err() == nil {
			w.m.logger.Warn("cannot update the pod's resolv.conf; keeping the previous DNS settings", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
		return
	}
	w.resolver = text
}

// asksCluster says whether the pod is to find the cluster's names.
func asksCluster(pod *corev1.Pod) bool {
	policy := pod.Spec.DNSPolicy
	return policy == corev1.DNSClusterFirstWithHostNet || !pod.Spec.HostNetwork && (policy == corev1.DNSClusterFirst || policy == "")
}

// machineResolver is what the machine's own programs use, as far as the pod can.
func machineResolver(pod *corev1.Pod, files []string) resolver {
	var r resolver
	for _, name := range files {
		data, err := os.ReadFile(name)
		if err != nil {
			continue
		}
		if found := parseResolver(string(data)); len(r.servers) == 0 || !found.local() {
			r = found
		}
		if pod.Spec.HostNetwork || !r.local() {
			break
		}
	}
	return r
}

// limit leaves out what resolvers would not take, and returns what.
func (r *resolver) limit() (left []string) {
	if n := len(r.servers); n > maxNameservers {
		left = append(left, r.servers[maxNameservers:]...)
		r.servers = r.servers[:maxNameservers]
	}
	n := min(len(r.searches), maxSearches)
	for len(strings.Join(r.searches[:n], " ")) > maxSearchChars {
		n--
	}
	left = append(left, r.searches[n:]...)
	r.searches = r.searches[:n]
	return left
}

// local says whether only this machine's own processes can ask the servers.
func (r *resolver) local() bool {
	return !slices.ContainsFunc(r.servers, func(s string) bool {
		ip, err := netip.ParseAddr(s)
		return err != nil || !ip.IsLoopback()
	})
}

func appendNew(to, more []string) []string {
	for _, s := range more {
		if !slices.Contains(to, s) {
			to = append(to, s)
		}
	}
	return to
}

func parseResolver(text string) resolver {
	var r resolver
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		switch fields[0] {
		case "nameserver":
			r.servers = append(r.servers, fields[1])
		case "search", "domain":
			r.searches = fields[1:]
		case "options":
			r.options = append(r.options, fields[1:]...)
		}
	}
	return r
}

func (r *resolver) String() string {
	var b strings.Builder
	if len(r.searches) > 0 {
		fmt.Fprintf(&b, "search %s\n", strings.Join(r.searches, " "))
	}
	for _, s := range r.servers {
		fmt.Fprintf(&b, "nameserver %s\n", s)
	}
	if len(r.options) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(r.options, " "))
	}
	if b.Len() == 0 {
		return "# No name servers are configured.\n" // empty would mean the machine's
	}
	return b.String()
}
