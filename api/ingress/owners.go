package ingress

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// anyHost is the host name of the catch-all.
const anyHost = "*"

// ReasonHostConflict is the Problem of an object that names another namespace's host.
const ReasonHostConflict = "HostConflict"

// A site is what one object adds to one host name on one port.
type site struct {
	object metav1.Object
	host   hostName
	port   uint16 // zero: it only claims the name
	// owner is the namespace that the name is claimed for. gateway is that of the Gateway through which
	// it is served, and delegated says that a wildcard listener there admits the object.
	owner, gateway string
	delegated      bool
	// weak marks a claim that an Ingress makes in passing, such as that of a default backend to the
	// catch-all. It yields to all others without a report.
	weak bool
	// isolated marks a listener's own host name, whose requests go to no less specific one.
	isolated bool
	// redirect sends the requests to HTTPS if the host has a certificate there.
	redirect bool

	rules        []rule
	certificates []string
	secrets      []Name // those of the certificates, and those that are absent or invalid

	// conflict is set by assignOwners if the site is dropped.
	conflict *Problem
}

// hostName is an exact name, a wildcard such as "*.example.com", or anyHost.
type hostName struct {
	name        string
	singleLabel bool // an Ingress's wildcard matches one label, a Gateway's any number
}

func isWildcard(name string) bool { return strings.HasPrefix(name, "*.") }

func ingressHost(name string) hostName { return hostName{cmp.Or(name, anyHost), isWildcard(name)} }

// wider yields the less specific names that match all that h matches, in the proxy's order.
func (h hostName) wider() iter.Seq[hostName] {
	return func(yield func(hostName) bool) {
		if h.name == anyHost {
			return
		}
		_, parent, ok := strings.Cut(h.name, ".")
		if ok && !isWildcard(h.name) && !yield(hostName{"*." + parent, true}) {
			return
		}
		for ; ok; _, parent, ok = strings.Cut(parent, ".") {
			if next := (hostName{name: "*." + parent}); next != h && !yield(next) {
				return
			}
		}
		yield(hostName{name: anyHost})
	}
}

// covers reports whether a name of the Gateway API matches all that other matches.
func (h hostName) covers(other hostName) bool {
	return h == other || h.name[0] == '*' && strings.HasSuffix(other.name, h.name[1:])
}

// ownership says which namespace has each host name.
type ownership struct {
	byName map[string]string
	hosts  map[hostName]bool // the forms in which they are claimed
}

// assignOwners gives each host name to one namespace, and marks the sites of others as conflicts. A
// recorded owner keeps a name for as long as it claims it. Other names go to the oldest object.
func (b *builder) assignOwners() ownership {
	type claim struct {
		*site
		rank int
	}
	claims := make([]claim, len(b.sites))
	for i, s := range b.sites {
		claims[i] = claim{s, 1}
		if s.weak {
			claims[i].rank = 2
		} else if b.out.Recorded[s.owner][wire.GrantedHosts][s.host.name] {
			claims[i].rank = 0
		}
	}
	slices.SortStableFunc(claims, func(x, y claim) int {
		if x.rank != y.rank {
			return x.rank - y.rank
		}
		return compareAge(x.object, y.object)
	})
	o := ownership{byName: make(map[string]string, len(claims)/2), hosts: make(map[hostName]bool, len(claims)/2)}
	for _, c := range claims {
		if c.conflict = o.check(c.site, c.rank == 0); c.conflict != nil {
			continue
		}
		_, known := o.byName[c.host.name]
		if o.byName[c.host.name], o.hosts[c.host] = c.owner, true; !known && !c.weak {
			b.out.Grant(c.owner, wire.GrantedHosts, c.host.name)
		}
	}
	return o
}

// check returns why a site cannot have its name. The message does not name the other tenant.
func (o ownership) check(s *site, recorded bool) *Problem {
	const remedy = "An administrator finds it with: sheepctl get ingress,gateway,httproute --all-namespaces"
	owner, taken := o.byName[s.host.name]
	switch {
	case taken && owner != s.owner && s.host.name == anyHost:
		return problemf(ReasonHostConflict, "Rules without a host name are not served: another namespace has the catch-all. Name a host")
	case taken && owner != s.owner:
		return problemf(ReasonHostConflict, "Host %s is not served: it belongs to another namespace. %s", s.host.name, remedy)
	case taken || recorded:
		return nil // a wildcard that came later takes nothing away
	}
	for wildcard := range s.host.wider() {
		// Neither the catch-all nor a whole top-level domain reserves names.
		if !o.hosts[wildcard] || strings.Count(wildcard.name, ".") < 2 {
			continue
		}
		if owner := o.byName[wildcard.name]; owner != s.owner && (!s.delegated || owner != s.gateway) {
			return problemf(ReasonHostConflict, "Host %s is not served: %s belongs to another namespace. %s", s.host.name, wildcard.name, remedy)
		}
		break
	}
	return nil
}

// firstConflict returns the first conflict among sites, and whether any of them is free of one.
func firstConflict(sites []*site) (conflict *Problem, anyServed bool) {
	for _, s := range sites {
		if !s.weak {
			conflict, anyServed = cmp.Or(conflict, s.conflict), anyServed || s.conflict == nil
		}
	}
	return conflict, anyServed
}
