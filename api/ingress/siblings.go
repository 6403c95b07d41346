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
	// served is set if it has a path that is no ACME solver's.
	served bool
	// regex is set if ingress-nginx takes its paths for regular expressions, and patterns if any controller may.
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
		patterns := enablesPatterns(e.Annotations)
		for _, r := range e.Spec.Rules {
			h := s.addHost(e.Namespace, r.Host)
			h.patterns = h.patterns || patterns
			if len(h.aliases) == 0 && r.Host != "" { // the oldest Ingress decides
				h.aliases = e.options.aliases
				s.addAliases(e.Namespace, ingressHost(r.Host), h.aliases)
			}
		}
		for host, origin := range derivedHosts(&e.Spec) {
			if h := s.hosts[namespacedHost{e.Namespace, origin}]; h != nil {
				h.derived = append(h.derived, host)
			}
		}
		for host, p := range pathsOf(e.Ingress) {
			h := s.hosts[namespacedHost{e.Namespace, host}]
			h.paths, h.served = append(h.paths, sharedPath{e, p}), h.served || !strings.HasPrefix(p.Path, challengePath)
			h.regex = h.regex || e.options.isRegex(cmp.Or(p.Path, "/"))
		}
	}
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

// derivedHosts yields the names in spec.tls that have no rule, with the wildcard or catch-all that
// matches them. A wildcard that only describes the certificate of some rules is none.
func derivedHosts(spec *networkingv1.IngressSpec) iter.Seq2[hostName, hostName] {
	return func(yield func(host, origin hostName) bool) {
		ruled, covering := map[hostName]bool{}, map[hostName]bool{}
		for _, r := range spec.Rules {
			ruled[ingressHost(r.Host)], covering[wildcardOf(r.Host)] = true, true
		}
		for _, tls := range spec.TLS {
			for _, name := range tls.Hosts {
				host, origin := ingressHost(name), wildcardOf(name)
				if !ruled[origin] {
					origin = ingressHost("")
				}
				if !ruled[host] && !covering[host] && ruled[origin] && !yield(host, origin) {
					return
				}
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
		name, ofController := splitKey(key)
		if ofController && value != "false" && (strings.Contains(name, "regex") || name == "rewrite-target" || value == "regex") {
			return true
		}
	}
	return false
}
