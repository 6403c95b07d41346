package ingress

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// merger has the sum of some parts. It never changes a map or a slice that a Result has.
type merger struct {
	services, secrets union[Name, bool]
	backends          union[string, ServicePort]
	certificates      union[string, routetable.Certificate]
	passwords         union[string, map[string]string]
	grantSets         map[grantKey]*union[string, bool]
	grants            map[string]Grants

	ingresses []*IngressReport
	routes    []*RouteReport
	// listeners and attached are in the order that all parts have.
	listeners []mergedListener
	attached  []int32
}

type mergedListener struct {
	hosts []*routetable.Host
	// open counts the parts that have the port, and required those of them for which it is not optional.
	open, required int
}

func newMerger(shared *part) *merger {
	return &merger{grantSets: map[grantKey]*union[string, bool]{}, grants: map[string]Grants{},
		listeners: make([]mergedListener, len(shared.out.Table.Listeners)), attached: make([]int32, len(shared.attached))}
}

// replace exchanges parts. It adds first, so that a set that ends up with the same items is not copied.
func (m *merger) replace(old, fresh []*part) {
	touched := map[grantKey]bool{}
	for _, p := range fresh {
		m.count(p, 1, touched)
	}
	for _, p := range old {
		m.count(p, -1, touched)
	}
	m.updateGrants(touched)
	ingressesOf := func(p *part) []*IngressReport { return p.out.Ingresses }
	m.ingresses = replaceSorted(m.ingresses, collect(old, ingressesOf), collect(fresh, ingressesOf),
		func(a, b *IngressReport) int { return compareAge(a.Object, b.Object) })
	routesOf := func(p *part) []*RouteReport { return p.out.HTTPRoutes }
	m.routes = replaceSorted(m.routes, collect(old, routesOf), collect(fresh, routesOf),
		func(a, b *RouteReport) int { return compareAge(a.Object, b.Object) })
	for i := range m.listeners {
		hostsOf := func(p *part) []*routetable.Host { return p.out.Table.Listeners[i].Hosts }
		removed, added := changedHosts(collect(old, hostsOf), collect(fresh, hostsOf))
		m.listeners[i].hosts = replaceSorted(m.listeners[i].hosts, removed, added, compareTableHosts)
	}
}

func collect[T any](parts []*part, itemsOf func(*part) []T) (items []T) {
	for _, p := range parts {
		items = append(items, itemsOf(p)...)
	}
	return items
}

// changedHosts leaves out the hosts that both lists have with equal content. Those keep their address
// in the table, so routetable.Diff leaves them out too.
func changedHosts(old, fresh []*routetable.Host) (removed, added []*routetable.Host) {
	unmatched := make(map[routetable.HostKey]*routetable.Host, len(old))
	for _, h := range old {
		unmatched[h.Key()] = h
	}
	for _, h := range fresh {
		if reflect.DeepEqual(unmatched[h.Key()], h) {
			delete(unmatched, h.Key())
		} else {
			added = append(added, h)
		}
	}
	return slices.Collect(maps.Values(unmatched)), added
}

func compareTableHosts(a, b *routetable.Host) int {
	return compareHosts(hostName{cmp.Or(a.Name, anyHost), a.SingleLabel}, hostName{cmp.Or(b.Name, anyHost), b.SingleLabel})
}

// count adds a part to the counters if sign is 1, and removes it if sign is -1.
func (m *merger) count(p *part, sign int, touched map[grantKey]bool) {
	m.services.count(p.out.Services, sign)
	m.secrets.count(p.out.Secrets, sign)
	m.backends.count(p.out.Backends, sign)
	m.certificates.count(p.out.Table.Certificates, sign)
	m.passwords.count(p.out.Table.Passwords, sign)
	for namespace, grants := range p.out.Grants {
		for key, items := range grants {
			set := grantKey{namespace, key}
			if m.grantSets[set] == nil {
				m.grantSets[set] = &union[string, bool]{}
			}
			m.grantSets[set].count(items, sign)
			touched[set] = true
		}
	}
	for i, l := range p.out.Table.Listeners {
		if _, open := p.open[l.Port]; !open {
			continue
		}
		m.listeners[i].open += sign
		if !l.Optional {
			m.listeners[i].required += sign
		}
	}
	for i, routes := range p.attached {
		m.attached[i] += int32(sign) * routes
	}
}

func (m *merger) updateGrants(touched map[grantKey]bool) {
	maps.DeleteFunc(touched, func(set grantKey, _ bool) bool { return m.grantSets[set].published })
	if len(touched) > 0 {
		m.grants = maps.Clone(m.grants)
	}
	for set := range touched {
		grants := Grants{}
		maps.Copy(grants, m.grants[set.namespace])
		grants[set.key] = m.grantSets[set].publish()
		if grants[set.key].Len() == 0 {
			delete(grants, set.key)
			delete(m.grantSets, set)
		}
		m.grants[set.namespace] = grants
		if len(grants) == 0 {
			delete(m.grants, set.namespace)
		}
	}
}

// result adds the sums to that of the shared part.
func (m *merger) result(shared *part) *Result {
	out := *shared.out
	out.Services, out.Secrets, out.Backends = m.services.publish(), m.secrets.publish(), m.backends.publish()
	out.Grants, out.Ingresses, out.HTTPRoutes = m.grants, m.ingresses, m.routes
	out.Table = new(*shared.out.Table)
	out.Table.Certificates = m.certificates.publish()
	out.Table.Passwords = m.passwords.publish()
	out.Table.Listeners = nil
	for i, l := range shared.out.Table.Listeners {
		if merged := m.listeners[i]; merged.open > 0 {
			l.Hosts, l.Optional = merged.hosts, merged.required == 0
			out.Table.Listeners = append(out.Table.Listeners, l)
		}
	}
	out.Gateways = nil
	attached := m.attached
	for _, g := range shared.out.Gateways {
		g = new(*g)
		g.Listeners = slices.Clone(g.Listeners)
		for i, l := range g.Listeners {
			l = new(*l)
			l.AttachedRoutes, attached = attached[0], attached[1:]
			g.Listeners[i] = l
		}
		out.Gateways = append(out.Gateways, g)
	}
	return &out
}

// union is that of several maps, with reference counts and copy on write.
type union[K comparable, V any] struct {
	items  cowmap.Map[K, V]
	counts map[K]int
	// published says that a Result has items.
	published bool
}

// count adds the items if sign is 1, and removes them if sign is -1. The value that was added last stays.
func (u *union[K, V]) count(items cowmap.Map[K, V], sign int) {
	if u.counts == nil {
		u.counts = map[K]int{}
	}
	for key, value := range items.All() {
		u.counts[key] += sign
		old, known := u.items.Lookup(key)
		switch {
		case u.counts[key] == 0:
			delete(u.counts, key)
			u.writable().Delete(key)
		case sign > 0 && (!known || !reflect.DeepEqual(old, value)):
			u.writable().Set(key, value)
		}
	}
}

func (u *union[K, V]) writable() *cowmap.Map[K, V] {
	if u.published {
		u.items = u.items.Clone()
		u.published = false
	}
	return &u.items
}

func (u *union[K, V]) publish() cowmap.Map[K, V] {
	u.published = true
	return u.items
}

// replaceSorted returns a sorted list without the removed items, and with the added ones. It sorts those two.
func replaceSorted[T any](list, removed, added []T, compare func(a, b T) int) []T {
	slices.SortFunc(removed, compare)
	slices.SortFunc(added, compare)
	if len(removed)+len(added) == 0 {
		return list
	}
	out := make([]T, 0, len(list)-len(removed)+len(added))
	copyUpTo := func(item T) {
		at, _ := slices.BinarySearchFunc(list, item, compare)
		out, list = append(out, list[:at]...), list[at:]
	}
	for len(removed)+len(added) > 0 {
		if len(added) == 0 || (len(removed) > 0 && compare(removed[0], added[0]) <= 0) {
			copyUpTo(removed[0])
			list, removed = list[1:], removed[1:]
		} else {
			copyUpTo(added[0])
			out, added = append(out, added[0]), added[1:]
		}
	}
	return append(out, list...)
}
