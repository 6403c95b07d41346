package ingress

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// bindingPrefix and a namespace are the key of an annotation of the built-in IngressClass. Its value
// lists the domains that are bound to that namespace.
const bindingPrefix = "domains.shepherd.io/"

// bindings are the namespaces that may use each domain: a host name, a wildcard for names of any
// depth, or anyHost for rules without a host.
type bindings map[string][]string

// add reads one annotation. A bad entry does not unbind the others.
func (b bindings) add(namespace, domains string) (problem *Problem) {
	if len(validation.IsDNS1123Label(namespace)) > 0 {
		return problemf(reasonInvalid, "Annotation %s%s binds nothing: its key must end with a namespace, and its value list the domains", bindingPrefix, namespace)
	}
	for _, entry := range splitList(domains) {
		domain := strings.ToLower(strings.TrimSuffix(entry, "."))
		if domain == anyHost || len(validation.IsDNS1123Subdomain(strings.TrimPrefix(domain, "*."))) == 0 {
			b[domain] = append(b[domain], namespace)
			continue
		}
		problem = cmp.Or(problem, problemf(reasonInvalid, "Annotation %s%s does not bind %.100q: write a host name, or a wildcard such as *.example.com", bindingPrefix, namespace, entry))
	}
	return problem
}

// binding is one domain with its namespaces. The zero value restricts nothing.
type binding struct {
	domain     string
	namespaces []string
}

// of returns the most specific binding that covers a host.
func (b bindings) of(host hostName) binding {
	if len(b) == 0 {
		return binding{}
	} else if b[host.name] != nil {
		return binding{host.name, b[host.name]}
	}
	for next := range host.wider() {
		if next.name != anyHost && b[next.name] != nil {
			return binding{next.name, b[next.name]}
		}
	}
	return binding{}
}

func (b binding) has(namespace string) bool { return slices.Contains(b.namespaces, namespace) }

// admits reports whether a site may use its name. The Gateway of a namespace with a wildcard hands out names.
func (b binding) admits(s *site) bool {
	if b.domain == "" || b.has(s.owner) {
		return true
	}
	delegatesWildcard := s.delegated && isWildcard(b.domain)
	return delegatesWildcard && b.has(s.gateway)
}

// prefers reports whether a namespace overrides the claims of another.
func (b binding) prefers(namespace, other string) bool { return b.has(namespace) && !b.has(other) }
