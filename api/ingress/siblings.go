package ingress

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"
)

// entry is an Ingress of the proxy's classes.
type entry struct {
	*networkingv1.Ingress
	class   *networkingv1.IngressClass
	options *options
}

// namespacedHost is a host name in the Ingresses of one namespace.
type namespacedHost struct {
	namespace string
	host      hostName
}

// siblings is what an Ingress needs to know of the others. In ingress-nginx, some annotations of one
// Ingress have their effect on the whole host.
type siblings struct {
	hosts map[namespacedHost]*sharedHost
	// below are the exact names that each wildcard matches.
	below map[namespacedHost][]hostName
	// aliasOf has the host whose paths each alias gets, which is the same for all Ingresses.
	aliasOf map[namespacedHost]hostName
	// primaries are the paths of the Ingresses that are no canaries. canaries has the oldest for each path.
	primaries map[pathKey]bool
	canaries  map[pathKey]canaryPath
}

// sharedHost is one host in the spec.rules of a namespace.
type sharedHost struct {
	paths   []sharedPath
	aliases []hostName
	// derived are the names in spec.tls that get its paths, because they have no rule.
	derived []hostName
	// served is set if it has a default backend, or a path that is no ACME solver's.
	served bool
	// regex is set if ingress-nginx takes its paths for regular expressions, and patterns if another controller may.
	regex, patterns bool
	canaryBytes     int // the most that a canary adds to a rule
}

// sharedPath is a path with its Ingress.
type sharedPath struct {
	*entry
	*networkingv1.HTTPIngressPath
}

// of returns the zero value for a host that no Ingress of the namespace has.
func (s siblings) of(namespace string, host hostName) sharedHost {
	return ptr.Deref(s.hosts[namespacedHost{namespace, host}], sharedHost{})
}

// pathsOf yields the paths of an Ingress with their hosts.
func pathsOf(i *networkingv1.Ingress) iter.Seq2[hostName, *networkingv1.HTTPIngressPath] {
	return func(yield func(hostName, *networkingv1.HTTPIngressPath) bool) {
		for _, r := range i.Spec.Rules {
			paths := ptr.Deref(r.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths
			for j := range paths {
				if !yield(ingressHost(r.Host), &paths[j]) {
					return
				}
			}
		}
	}
}

func pathTypeOf(p *networkingv1.HTTPIngressPath) networkingv1.PathType {
	return ptr.Deref(p.PathType, networkingv1.PathTypeImplementationSpecific)
}

func readSiblings(all []*entry) siblings {
	s := siblings{hosts: make(map[namespacedHost]*sharedHost, len(all)), below: map[namespacedHost][]hostName{}, aliasOf: map[namespacedHost]hostName{}}
	for _, e := range all {
		if e.options.canary != nil {
			continue // it has no effect on a host
		}
		if len(e.Spec.Rules) == 0 {
			s.addHost(e.Namespace, "")
		}
		patterns := enablesPatterns(e.Annotations)
		for _, r := range e.Spec.Rules {
			h := s.addHost(e.Namespace, r.Host)
			h.served = h.served || e.Spec.DefaultBackend != nil
			h.patterns = h.patterns || patterns
			if len(h.aliases) == 0 && r.Host != "" { // the oldest Ingress decides
				h.aliases = e.options.aliases
				s.addAliases(e.Namespace, ingressHost(r.Host), h.aliases)
			}
		}
		for host, p := range pathsOf(e.Ingress) {
			h := s.hosts[namespacedHost{e.Namespace, host}]
			h.paths, h.served = append(h.paths, sharedPath{e, p}), h.served || !strings.HasPrefix(p.Path, challengePath)
			h.regex = h.regex || e.options.isRegex(cmp.Or(p.Path, "/"))
		}
	}
	s.deriveHosts(all)
	if slices.ContainsFunc(all, func(e *entry) bool { return e.options.canary != nil }) {
		s.pairCanaries(all)
	}
	return s
}

func (s siblings) addAliases(namespace string, host hostName, aliases []hostName) {
	for _, alias := range aliases {
		key := namespacedHost{namespace, alias}
		s.aliasOf[key] = cmp.Or(s.aliasOf[key], host)
	}
}

// ruleHosts returns the hosts of spec.rules, or without any rule the catch-all.
func ruleHosts(spec *networkingv1.IngressSpec) (hosts []hostName) {
	for _, r := range spec.Rules {
		hosts = append(hosts, ingressHost(r.Host))
	}
	if len(hosts) == 0 {
		return []hostName{ingressHost("")}
	}
	return hosts
}

// deriveHosts finds the names in spec.tls that have no rule in their namespace, and that a wildcard or the
// catch-all of their Ingress matches. Each gets the paths that would serve it without that entry.
func (s siblings) deriveHosts(all []*entry) {
	seen := map[namespacedHost]bool{}
	for _, e := range all {
		if len(e.Spec.TLS) == 0 || e.options.canary != nil {
			continue
		}
		ruled, covering := map[hostName]bool{}, map[hostName]bool{}
		for _, host := range ruleHosts(&e.Spec) {
			ruled[host] = true
			covering[wildcardOf(host.name)] = true
		}
		for _, tls := range e.Spec.TLS {
			for _, name := range tls.Hosts {
				key := namespacedHost{e.Namespace, ingressHost(name)}
				_, isAlias := s.aliasOf[key]
				hasRules := isAlias || ruled[key.host] || s.of(e.Namespace, key.host).served
				matched := ruled[wildcardOf(name)] || ruled[ingressHost("")]
				if hasRules || !matched || covering[key.host] || seen[key] {
					continue
				}
				seen[key] = true
				origin := s.hosts[namespacedHost{e.Namespace, wildcardOf(name)}]
				if origin == nil || isWildcard(name) {
					origin = s.addHost(e.Namespace, "")
				}
				origin.derived = append(origin.derived, key.host)
			}
		}
	}
}

func (s siblings) addHost(namespace, name string) *sharedHost {
	key := namespacedHost{namespace, ingressHost(name)}
	if s.hosts[key] == nil {
		s.hosts[key] = &sharedHost{}
		if name != "" && !isWildcard(name) {
			wildcard := namespacedHost{namespace, wildcardOf(name)}
			s.below[wildcard] = append(s.below[wildcard], key.host)
		}
	}
	return s.hosts[key]
}

func enablesPatterns(annotations map[string]string) bool {
	for key, value := range annotations {
		if strings.HasPrefix(key, nginxPrefix) {
			continue // options.isRegex knows what these do
		}
		name, ofController := splitKey(key)
		if ofController && value != "false" && (strings.Contains(name, "regex") || name == "rewrite-target" || value == "regex") {
			return true
		}
	}
	return false
}
