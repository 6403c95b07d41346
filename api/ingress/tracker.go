package ingress

import (
	"maps"
	"reflect"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// A Tracker memoizes Build by connected components of host names, so that a change builds only the routes
// near it. It has no rules of routing: it runs the same builder on subsets of the input, and adds up the results.
//
// A route depends on the routes that have one of its names, and on the shared scope: the classes, the
// Gateways, and the routes with a name in sharedHostNames, such as a wildcard. The shared scope depends on
// no other route. So it is built once alone, and each other part is built together with it. A change of the
// shared scope builds all parts again.
//
// builder.entangled has the exceptions, such as the limits, which connect routes with any names. While one of
// them may apply, all routes are in the shared scope.
//
// Consecutive results share their maps (cowmap) and unchanged hosts. Only sorted lists of pointers are copied whole.
//
// The zero value is ready for use. It is not safe for concurrent use.
type Tracker struct {
	// WithoutHosts leaves Listener.Hosts out of the tables, for callers that serve no requests.
	WithoutHosts bool

	// last has the lists of the last input, except for the records.
	last    Input
	records recordIndex
	changed map[reference]bool
	// result is nil during an Update, so that the one after a panic starts anew.
	result *Result

	// whole says that all routes are in the shared scope.
	whole  bool
	shared *part
	// parts are the others. Only the last one may be smaller than partSize.
	parts       []*part
	partOf      map[string]*part // by host name
	partOfRoute map[metav1.Object]*part
	merged      *merger
	// usage is at least that of a whole build, which charges a Secret once and not once for each part.
	usage map[string]usage
	total usage
}

// minPartSize weighs the cost of a change against that of merging many parts.
const minPartSize = 8

// partSize keeps the builds of the shared scope, one for each part, below half of all work.
func (t *Tracker) partSize() int {
	return max(minPartSize, 2*(t.shared.size()+len(t.last.Gateways)+len(t.last.ReferenceGrants)))
}

// Changed says that a function of the input has a new result for a name. Call it before the next Update.
func (t *Tracker) Changed(source Source, name Name) {
	if t.changed == nil {
		t.changed = map[reference]bool{}
	}
	t.changed[reference{source, name}] = true
}

// Update returns the result of Build for an input. An object of its lists counts as unchanged if it has the same address
// as in the last call, so objects must be immutable. The result is immutable too, and later calls leave it as it is.
func (t *Tracker) Update(in *Input) *Result {
	last := t.result
	if last == nil {
		*t = Tracker{WithoutHosts: t.WithoutHosts}
	}
	t.result = nil
	d := t.diff(in)
	if last == nil || d.affectsAll || !t.patch(in, d) {
		t.rebuild(in)
	}
	t.changed = nil
	result := t.merged.result(t.shared)
	result.Recorded = t.records.byNamespace
	result.Table.Challenges = readChallenges(in.Records)
	t.result = result
	return result
}

// difference is that between two inputs.
type difference struct {
	removed, added []metav1.Object // routes
	// hosts are those whose records differ.
	hosts []string
	// affectsShared is set for changes that only the reports of the shared part show, such as a Gateway's status.
	affectsAll, affectsShared bool
}

func (t *Tracker) diff(in *Input) (d difference) {
	diffRoutes(&d, &t.last.Ingresses, in.Ingresses)
	diffRoutes(&d, &t.last.HTTPRoutes, in.HTTPRoutes)
	d.hosts, d.affectsAll = t.records.update(in.Records)
	removed, added := diffLists(&t.last.Gateways, in.Gateways)
	d.affectsShared = differs(&t.last.OtherRoutes, in.OtherRoutes) || len(added) > 0
	d.affectsAll = slices.Contains([]bool{
		d.affectsAll,
		!slices.EqualFunc(oldestFirst(removed), oldestFirst(added), sameGateway),
		differs(&t.last.IngressClasses, in.IngressClasses),
		differs(&t.last.GatewayClasses, in.GatewayClasses),
		differs(&t.last.ReferenceGrants, in.ReferenceGrants),
	}, true)
	return d
}

func diffRoutes[T interface {
	comparable
	metav1.Object
}](d *difference, known *[]T, now []T) {
	removed, added := diffLists(known, now)
	for _, object := range removed {
		d.removed = append(d.removed, object)
	}
	for _, object := range added {
		d.added = append(d.added, object)
	}
}

func differs[T comparable](known *[]T, now []T) bool {
	removed, added := diffLists(known, now)
	return len(removed)+len(added) > 0
}

// sameGateway ignores the status, which changes with each route that attaches.
func sameGateway(a, b *gatewayv1.Gateway) bool {
	return compareAge(a, b) == 0 && maps.Equal(a.Annotations, b.Annotations) && reflect.DeepEqual(a.Spec, b.Spec)
}

// patch builds the parts that a difference touches. If it reports false, the Tracker needs a rebuild.
func (t *Tracker) patch(in *Input, d difference) bool {
	if t.shared.outdated(t.changed, in.Now) {
		return false
	}
	loose := scope{routes: readRoutes(d.added, in.IngressClasses), hosts: d.hosts}
	stale, ok := t.partsNear(d.removed, loose)
	if !ok {
		return false
	}
	for _, r := range loose.routes {
		if r.authHost != "" && !t.isShared(r.authHost) {
			return false
		}
	}
	if d.affectsShared {
		old := t.shared
		t.forget(old)
		t.shared = t.buildShared(in, old.scope)
		t.remember(t.shared)
		t.merged.replace([]*part{old}, []*part{t.shared})
	}
	for _, p := range t.parts {
		if p.outdated(t.changed, in.Now) {
			stale[p] = true
		}
	}
	if len(stale) == 0 && loose.size() == 0 {
		return true
	}
	if n := len(t.parts); n > 0 && t.parts[n-1].size() < t.partSize() {
		stale[t.parts[n-1]] = true
	}
	old := t.dissolve(stale, d.removed, &loose)
	return t.addParts(in, newHostGraph(loose.routes).pack(loose, t.partSize()), old)
}

func readRoutes(objects []metav1.Object, classes []*networkingv1.IngressClass) (routes []*route) {
	ours := ourClasses(classes)
	for _, object := range objects {
		routes = append(routes, readRoute(object, ours))
	}
	return routes
}

func (t *Tracker) isShared(host string) bool { return isWide(host) || t.partOf[host] == t.shared }

// partsNear returns the parts that have some objects, or a name of a scope. It reports false if the shared one is among them.
func (t *Tracker) partsNear(objects []metav1.Object, s scope) (near map[*part]bool, ok bool) {
	if t.whole && len(objects)+s.size() > 0 {
		return nil, false
	}
	near = map[*part]bool{}
	for _, object := range objects {
		near[t.partOfRoute[object]] = true
	}
	hosts := slices.Clone(s.hosts)
	for _, r := range s.routes {
		hosts = append(hosts, r.hosts...)
	}
	for _, host := range hosts {
		near[t.partOf[host]] = true
	}
	delete(near, nil)
	return near, !near[t.shared] && !slices.ContainsFunc(hosts, isWide)
}

// dissolve takes the stale parts out, and returns them. It adds their routes and recorded names to loose.
func (t *Tracker) dissolve(stale map[*part]bool, removed []metav1.Object, loose *scope) (old []*part) {
	gone := map[metav1.Object]bool{}
	for _, object := range removed {
		gone[object] = true
	}
	t.parts = slices.DeleteFunc(t.parts, func(p *part) bool {
		if stale[p] {
			old = append(old, p)
		}
		return stale[p]
	})
	for _, p := range old {
		t.forget(p)
		loose.add(p.scope)
	}
	loose.routes = slices.DeleteFunc(loose.routes, func(r *route) bool { return gone[r.object] })
	loose.hosts = slices.DeleteFunc(loose.hosts, func(host string) bool { return t.records.byHost[host] == nil })
	return old
}

// addParts builds scopes, whose results replace those of old. It reports false if they are not independent.
func (t *Tracker) addParts(in *Input, scopes []scope, old []*part) bool {
	first := len(t.parts)
	for _, own := range scopes {
		all := t.withShared(own)
		p := newPart(in.within(all), t.records.excerpt(all.hosts), own)
		p.subtract(t.shared)
		t.dropHosts(p)
		if p.entangled || !t.hasSpaceFor(p.usage) {
			return false
		}
		t.parts = append(t.parts, p)
		t.remember(p)
	}
	t.merged.replace(old, t.parts[first:])
	return t.merged.grants[wire.IngressNamespace][wire.GrantedSecrets].Len() < maxLastGood
}

func (t *Tracker) withShared(s scope) (all scope) {
	all.add(t.shared.scope)
	all.add(s)
	return all
}

func (t *Tracker) buildShared(in *Input, s scope) *part {
	scoped := in.within(s)
	scoped.OtherRoutes = in.OtherRoutes
	p := newPart(scoped, t.records.excerpt(s.hosts), s)
	t.dropHosts(p)
	return p
}

func (t *Tracker) dropHosts(p *part) {
	if t.WithoutHosts {
		for i := range p.out.Table.Listeners {
			p.out.Table.Listeners[i].Hosts = nil
		}
	}
}

// rebuild forgets all parts, and builds new ones.
func (t *Tracker) rebuild(in *Input) {
	var objects []metav1.Object
	for _, i := range in.Ingresses {
		objects = append(objects, i)
	}
	for _, r := range in.HTTPRoutes {
		objects = append(objects, r)
	}
	all := scope{routes: readRoutes(objects, in.IngressClasses), hosts: slices.Sorted(maps.Keys(t.records.byHost))}
	if t.whole { // the cause is likely to last
		t.startWith(in, all)
		if t.shared.entangled {
			return
		}
	}
	graph := newHostGraph(all.routes)
	t.startWith(in, graph.take(scope{hosts: sharedHostNames(in, all)}))
	t.whole = t.shared.entangled || !t.addParts(in, graph.pack(all, t.partSize()), nil)
	if t.whole {
		t.startWith(in, all)
	}
}

// startWith leaves the Tracker with only a shared part.
func (t *Tracker) startWith(in *Input, shared scope) {
	t.parts, t.partOf, t.partOfRoute = nil, map[string]*part{}, map[metav1.Object]*part{}
	t.usage, t.total = map[string]usage{}, usage{}
	t.shared = t.buildShared(in, shared)
	t.remember(t.shared)
	t.merged = newMerger(t.shared)
	t.merged.replace(nil, []*part{t.shared})
}

func (t *Tracker) remember(p *part) {
	for _, host := range p.hosts {
		t.partOf[host] = p
	}
	for _, r := range p.routes {
		t.partOfRoute[r.object] = p
	}
	for namespace, cost := range p.usage {
		t.usage[namespace] = t.usage[namespace].plus(cost)
		t.total = t.total.plus(cost)
	}
}

func (t *Tracker) forget(p *part) {
	for _, host := range p.hosts {
		delete(t.partOf, host)
	}
	for _, r := range p.routes {
		delete(t.partOfRoute, r.object)
	}
	for namespace, cost := range p.usage {
		t.usage[namespace] = t.usage[namespace].minus(cost)
		t.total = t.total.minus(cost)
		if t.usage[namespace] == (usage{}) {
			delete(t.usage, namespace)
		}
	}
}

// hasSpaceFor reports whether no limit applies if costs are added to those of all parts.
func (t *Tracker) hasSpaceFor(costs map[string]usage) bool {
	total := t.total
	for namespace, cost := range costs {
		own := t.usage[namespace].plus(cost)
		if own.exceeds(namespaceLimit) != "" || own.releasedBytes > maxReleasedBytes {
			return false
		}
		total = total.plus(cost)
	}
	return total.exceeds(tableLimit) == ""
}
