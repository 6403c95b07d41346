package ingress

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
)

// ReasonHostConflict is the Problem of an object that names another namespace's host.
const ReasonHostConflict = "HostConflict"

// ownership says which namespace has each host name.
//
// A name never passes by itself to an object that waits for it: a deleted route may be one that is
// being replaced. The name stays with its namespace until an administrator binds it to another, or
// until the namespace is gone and nobody waits. No clock is involved, so nodes reach the leader's
// decision before they see its record.
type ownership struct {
	bindings bindings
	recorded map[string]Grants
	// previous are the recorded owners. released are those of them that have no site for the name now.
	previous, released map[string]string
	// contested are the released names for which a site was refused.
	contested map[string]bool

	byName map[string]string // of the names in use
	// entitled are the namespaces whose less specific hosts may get the requests for a name.
	entitled map[hostName][]string
}

// assignOwners gives each host name to one namespace, and marks the sites of others as conflicts. Names
// without a recorded owner go to the oldest object.
func (b *builder) assignOwners() ownership {
	n := len(b.sites) / 2
	o := ownership{bindings: b.out.Settings.bindings, recorded: b.out.Recorded, previous: previousOwners(b.out.Recorded),
		contested: map[string]bool{}, byName: make(map[string]string, n), entitled: make(map[hostName][]string, n)}
	o.released = maps.Clone(o.previous)

	var owners, heirs, others, weak []*site
	for _, s := range slices.SortedStableFunc(slices.Values(b.sites), func(x, y *site) int { return compareAge(x.object, y.object) }) {
		switch {
		case s.weak:
			weak = append(weak, s)
		case o.previous[s.host.name] == s.owner || o.recorded[s.owner][wire.GrantedHosts].Has(s.host.name):
			owners = append(owners, s)
		case o.inherits(s):
			heirs = append(heirs, s)
		default:
			others = append(others, s)
		}
	}
	for i, s := range slices.Concat(owners, heirs, others, weak) {
		if s.upgradeOnly && slices.Contains(o.entitled[s.host], s.gateway) {
			continue
		}
		s.conflict = o.check(s, i < len(owners)+len(heirs))
		if s.conflict == nil {
			b.assign(o, s)
		}
	}
	for name, namespaces := range o.bindings {
		if host := (hostName{name: name}); o.entitled[host] == nil {
			o.entitled[host] = namespaces
		}
	}
	b.keepReleased(o)
	return o
}

func previousOwners(recorded map[string]Grants) map[string]string {
	owners := map[string]string{}
	namespaces := slices.Sorted(maps.Keys(recorded))
	for _, key := range []string{releasedHosts, wire.GrantedHosts} { // a name that is handed over is in both
		for _, namespace := range namespaces {
			for name := range recorded[namespace][key].Keys() {
				owners[name] = namespace
			}
		}
	}
	return owners
}

// inherits reports whether a route that was served under a name only changes the namespace for which
// it claims it, because its Gateway has gained or lost a listener with that name.
func (o ownership) inherits(s *site) bool {
	previous, known := o.previous[s.host.name]
	namespace := s.object.GetNamespace()
	if !known {
		return false
	}
	sharedByGateway := previous == s.gateway && o.recorded[namespace][sharedHosts].Has(s.host.name)
	return previous == namespace || sharedByGateway
}

func (b *builder) assign(o ownership, s *site) {
	name := s.host.name
	o.byName[name] = s.owner
	for _, namespace := range []string{s.owner, s.gateway} { // the Gateway's may redirect it to HTTPS
		if namespace != "" && !slices.Contains(o.entitled[s.host], namespace) {
			o.entitled[s.host] = append(o.entitled[s.host], namespace)
		}
	}
	if s.weak {
		return
	}
	delete(o.released, name)
	b.out.Grant(s.owner, wire.GrantedHosts, name)
	if namespace := s.object.GetNamespace(); namespace != s.owner {
		b.out.Grant(namespace, sharedHosts, name)
	}
}

// check returns why a site cannot have its name. The message does not name the other tenant.
func (o ownership) check(s *site, recorded bool) *Problem {
	name := s.host.name
	bound := o.bindings.of(s.host)
	owner, taken := o.byName[name]
	switch {
	case !bound.admits(s):
		return o.conflict(s, bound.domain, "is bound to")
	case taken && owner != s.owner:
		return o.conflict(s, name, "belongs to")
	case taken || recorded:
		return nil // a wildcard that came later takes nothing away
	}
	if previous, released := o.released[name]; released && previous != s.owner && !bound.prefers(s.owner, previous) {
		return o.contest(s, name)
	}
	return o.checkWildcards(s, bound)
}

// checkWildcards returns a conflict if the nearest wildcard reserves a new name.
func (o ownership) checkWildcards(s *site, bound binding) *Problem {
	for wildcard := range s.host.wider() {
		previous, released := o.released[wildcard.name]
		unclaimed := !released && o.entitled[wildcard] == nil
		if isTooWide(wildcard.name) || unclaimed {
			continue
		}
		owner := cmp.Or(o.byName[wildcard.name], previous)
		switch {
		case owner == s.owner, s.delegated && owner == s.gateway, bound.domain == s.host.name, bound.prefers(s.owner, owner):
			return nil
		case released:
			return o.contest(s, wildcard.name)
		}
		return o.conflict(s, wildcard.name, "belongs to")
	}
	return nil
}

// isTooWide reports whether a name is the catch-all or a whole top-level domain. Those reserve no names.
func isTooWide(name string) bool { return name[0] == '*' && strings.Count(name, ".") < 2 }

// contest refuses a site because of a released name.
func (o ownership) contest(s *site, name string) *Problem {
	if !s.weak {
		o.contested[name] = true
	}
	return o.conflict(s, name, "is kept for its last owner,")
}

func (o ownership) conflict(s *site, name, relation string) *Problem {
	remedy := fmt.Sprintf("An administrator can hand it over: sheepctl annotate ingressclass %s '%s%s=%s'", wire.IngressClass, bindingPrefix, s.owner, s.host.name)
	if len(o.bindings) > 0 { // that command could replace a binding, or only share one
		remedy = fmt.Sprintf("An administrator can hand it over, by listing %s in the annotation %s%s and in no other: sheepctl edit ingressclass %s", s.host.name, bindingPrefix, s.owner, wire.IngressClass)
	}
	if name == anyHost {
		return problemf(ReasonHostConflict, "Rules without a host name are not served: another namespace has the catch-all. Name a host. %s", remedy)
	} else if name == s.host.name {
		name = "it"
	}
	return problemf(ReasonHostConflict,
		"Host %s is not served: %s %s another namespace, whose routes get its requests. %s",
		s.host.name, name, relation, remedy)
}

// maxReleasedBytes limits the released names of one namespace, which must fit its record.
const maxReleasedBytes = 256 << 10

// keepReleased records the names that stay with a namespace that does not use them.
func (b *builder) keepReleased(o ownership) {
	var contested, recent, earlier []string // in the order in which they get the record's space
	for name, previous := range o.previous {
		_, released := o.released[name]
		switch owner := o.byName[name]; {
		case !released:
			// Records are written one by one. The name must be in one of them at all times.
			if owner != previous && !o.recorded[owner][wire.GrantedHosts].Has(name) {
				b.out.Grant(previous, releasedHosts, name)
			}
		case o.contested[name]:
			contested = append(contested, name)
			b.keepsWildcard = b.keepsWildcard || (isWildcard(name) && b.isGone(previous))
		case isTooWide(name), b.isGone(previous):
		case o.recorded[previous][wire.GrantedHosts].Has(name):
			recent = append(recent, name)
		default:
			earlier = append(earlier, name)
		}
	}
	for _, names := range [][]string{contested, recent, earlier} {
		slices.Sort(names)
		for _, name := range names {
			owner := o.released[name]
			b.usage[owner] = b.usage[owner].plus(usage{releasedBytes: nameBytes(name)})
			if b.usage[owner].releasedBytes > maxReleasedBytes {
				b.limited = true
				continue
			}
			b.out.Grant(owner, releasedHosts, name)
			o.entitle(hostName{name: name}, owner)
		}
	}
}

func (b *builder) isGone(namespace string) bool {
	return b.NamespaceGone != nil && b.NamespaceGone(namespace)
}

// entitle keeps the requests for a released name from other namespaces' wildcards, unless it is bound to those.
func (o ownership) entitle(host hostName, owner string) {
	if bound := o.bindings.of(host); bound.domain == "" || bound.has(owner) {
		o.entitled[host] = []string{owner}
	}
}
