package ingress

import (
	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// An EndpointTracker memoizes Result.Endpoints by backend, so that a change derives only the backends that it affects.
//
// The zero value is ready for use. It is not safe for concurrent use.
type EndpointTracker struct {
	// ports and recorded are those of the last Result, and backends those of the last table.
	ports    cowmap.Map[string, ServicePort]
	recorded map[string]Grants
	backends cowmap.Map[string, routetable.Backend]
	// published says that a table has backends, so that a change needs a copy.
	published bool

	namespaces map[string]*namespaceBackends
	changed    map[Name]bool
	// updating is set during an Update, so that the one after a panic starts anew.
	updating bool
}

// namespaceBackends are the backends of one namespace, before its limit applies.
type namespaceBackends struct {
	byService map[string]map[string]routetable.Backend // and then by key
	// count and endpoints are the sums. limited says that the last table has cut the backends.
	count, endpoints int
	limited          bool
}

// Changed says that a Service of the last Result has other slices. Call it before the next Update.
func (t *EndpointTracker) Changed(service Name) {
	if t.changed == nil {
		t.changed = map[Name]bool{}
	}
	t.changed[service] = true
}

// Update returns r.Endpoints(slicesOf). Later calls leave the table as it is.
func (t *EndpointTracker) Update(r *Result, slicesOf func(Name) []*Slice) *routetable.Table {
	if t.namespaces == nil || t.updating {
		*t = EndpointTracker{namespaces: map[string]*namespaceBackends{}}
	}
	t.updating = true
	t.followPorts(r.Backends)
	t.followGrants(r.Recorded)
	for service := range t.changed {
		t.derive(service, slicesOf)
	}
	for service := range t.changed { // only now are the sums complete
		t.publish(service)
	}
	t.changed, t.updating, t.published = nil, false, true
	table := *r.Table
	table.Backends = t.backends
	return &table
}

// followPorts adds and removes backends, and marks their Services as changed.
func (t *EndpointTracker) followPorts(now cowmap.Map[string, ServicePort]) {
	old := t.ports
	t.ports = now
	for key := range cowmap.Diff(old, now, func(a, b ServicePort) bool { return a == b }) {
		if port, existed := old.Lookup(key); existed {
			t.remove(key, port.Service)
		}
		if port, exists := now.Lookup(key); exists {
			t.add(key, port.Service)
		}
	}
}

func (t *EndpointTracker) add(key string, service Name) {
	n := t.namespaces[service.Namespace]
	if n == nil {
		n = &namespaceBackends{byService: map[string]map[string]routetable.Backend{}}
		t.namespaces[service.Namespace] = n
	}
	if n.byService[service.Name] == nil {
		n.byService[service.Name] = map[string]routetable.Backend{}
	}
	n.byService[service.Name][key] = routetable.Backend{}
	n.count++
	t.Changed(service)
}

func (t *EndpointTracker) remove(key string, service Name) {
	n := t.namespaces[service.Namespace]
	backends := n.byService[service.Name]
	n.count--
	n.endpoints -= len(backends[key].Endpoints)
	delete(backends, key)
	if len(backends) == 0 {
		delete(n.byService, service.Name)
	}
	if n.count == 0 {
		delete(t.namespaces, service.Namespace)
	}
	t.writable().Delete(key)
	t.Changed(service)
}

// followGrants marks the Services of each namespace whose hand-written slices may reach other addresses.
func (t *EndpointTracker) followGrants(now map[string]Grants) {
	old := t.recorded
	t.recorded = now
	if cowmap.SameMap(old, now) {
		return
	}
	for namespace, n := range t.namespaces {
		if !cowmap.SameKeys(old[namespace][wire.GrantedAddresses], now[namespace][wire.GrantedAddresses]) {
			for name := range n.byService {
				t.Changed(Name{Namespace: namespace, Name: name})
			}
		}
	}
}

func (t *EndpointTracker) derive(service Name, slicesOf func(Name) []*Slice) {
	n := t.namespaces[service.Namespace]
	if n == nil {
		return
	}
	backends := n.byService[service.Name]
	for key, old := range backends {
		backends[key] = t.ports.Get(key).backend(slicesOf(service), t.recorded[service.Namespace])
		n.endpoints += len(backends[key].Endpoints) - len(old.Endpoints)
	}
}

// publish copies the backends of a Service to the table. Around the limit, one of them changes the shares of all.
func (t *EndpointTracker) publish(service Name) {
	n := t.namespaces[service.Namespace]
	if n == nil {
		return
	}
	wasLimited := n.limited
	n.limited = n.endpoints > namespaceEndpoints
	if !n.limited && !wasLimited {
		t.copyBackends(n, service.Name)
		return
	}
	for name := range n.byService {
		t.copyBackends(n, name)
		delete(t.changed, Name{Namespace: service.Namespace, Name: name}) // so that this happens once
	}
}

func (t *EndpointTracker) copyBackends(n *namespaceBackends, service string) {
	for key, b := range n.byService[service] {
		if n.limited {
			b = healthiest(b, max(1, namespaceEndpoints/n.count))
		}
		if old, known := t.backends.Lookup(key); !known || !old.Equal(b) {
			t.writable().Set(key, b)
		}
	}
}

func (t *EndpointTracker) writable() *cowmap.Map[string, routetable.Backend] {
	if t.published {
		t.backends = t.backends.Clone()
		t.published = false
	}
	return &t.backends
}
