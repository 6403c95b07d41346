package routetable

import (
	"bytes"
	"errors"
	"iter"
	"maps"
	"reflect"
	"slices"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
)

// A Patch is a table as a delta from an earlier one, so that its size is that of the change.
type Patch struct {
	// Rest is the table without hosts, and without the three maps.
	Rest Table `json:"rest"`
	// Hosts has those of each listener, in order.
	Hosts        [][]HostRun                 `json:"hosts,omitempty"`
	Certificates MapPatch[Certificate]       `json:"certificates,omitzero"`
	Backends     MapPatch[Backend]           `json:"backends,omitzero"`
	Passwords    MapPatch[map[string]string] `json:"passwords,omitzero"`
}

// A HostRun is a range of the hosts of the earlier listener at the same index, and then new ones.
type HostRun struct {
	From  int     `json:"from,omitempty"`
	Count int     `json:"count,omitempty"`
	New   []*Host `json:"new,omitempty"`
}

// A MapPatch is the delta of a map.
type MapPatch[V any] struct {
	Set     map[string]V `json:"set,omitempty"`
	Removed []string     `json:"removed,omitempty"`
}

// Diff returns the patch from one table to another. It does not compare rules: a host counts as unchanged
// only if both tables point to it.
func Diff(old, now *Table) *Patch {
	p := &Patch{Rest: *now}
	p.Rest.Certificates = cowmap.Map[string, Certificate]{}
	p.Rest.Backends = cowmap.Map[string, Backend]{}
	p.Rest.Passwords = cowmap.Map[string, map[string]string]{}
	p.Rest.Listeners = slices.Clone(now.Listeners)
	for i, l := range now.Listeners {
		p.Hosts = append(p.Hosts, diffHosts(old.hostsAt(i), l.Hosts))
		p.Rest.Listeners[i].Hosts = nil
	}
	p.Certificates = diffMaps(old.Certificates, now.Certificates, Certificate.Equal)
	p.Backends = diffMaps(old.Backends, now.Backends, Backend.Equal)
	p.Passwords = diffMaps(old.Passwords, now.Passwords, maps.Equal)
	return p
}

// Equal reports whether the contents are.
func (c Certificate) Equal(other Certificate) bool {
	return bytes.Equal(c.Chain, other.Chain) && bytes.Equal(c.Key, other.Key)
}

// Equal reports whether the contents are.
func (b Backend) Equal(other Backend) bool {
	return b.Protocol == other.Protocol && slices.Equal(b.Endpoints, other.Endpoints)
}

func (t *Table) hostsAt(listener int) []*Host {
	if listener >= len(t.Listeners) {
		return nil
	}
	return t.Listeners[listener].Hosts
}

// diffHosts merges two lists that are sorted by name. Another order only makes the patch larger.
func diffHosts(old, now []*Host) (runs []HostRun) {
	if len(now) > 0 && sameMemory(old, now) {
		return []HostRun{{Count: len(now)}}
	}
	at := 0
	for _, h := range now {
		for at < len(old) && old[at] != h && old[at].Name < h.Name {
			at++
		}
		unchanged := at < len(old) && old[at] == h
		last := len(runs) - 1
		switch {
		case !unchanged && last < 0:
			runs = append(runs, HostRun{New: []*Host{h}})
		case !unchanged:
			runs[last].New = append(runs[last].New, h)
		case last >= 0 && runs[last].New == nil && runs[last].From+runs[last].Count == at:
			runs[last].Count++
		default:
			runs = append(runs, HostRun{From: at, Count: 1})
		}
		if unchanged || (at < len(old) && old[at].Name == h.Name) {
			at++
		}
	}
	return runs
}

func sameMemory[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// SameRoutes reports whether two tables have equal listeners and passwords. It reads no hosts that they share.
func SameRoutes(a, b *Table) bool {
	return slices.EqualFunc(a.Listeners, b.Listeners, sameListener) && cowmap.Equal(a.Passwords, b.Passwords, maps.Equal)
}

func sameListener(a, b Listener) bool {
	if a.Address != b.Address || a.Port != b.Port || a.TLS != b.TLS || a.Optional != b.Optional {
		return false
	}
	return slices.EqualFunc(a.Hosts, b.Hosts, func(x, y *Host) bool { return x == y || reflect.DeepEqual(x, y) })
}

// DroppedHosts yields the hosts of an earlier listener that a patch from Diff does not keep.
func (p *Patch) DroppedHosts(old *Table, listener int) iter.Seq[*Host] {
	return func(yield func(*Host) bool) {
		hosts, at := old.hostsAt(listener), 0
		for _, run := range append(slices.Clip(p.Hosts[listener]), HostRun{From: len(hosts)}) {
			for ; at < run.From; at++ {
				if !yield(hosts[at]) {
					return
				}
			}
			at += run.Count
		}
	}
}

func diffMaps[V any](old, now cowmap.Map[string, V], equal func(a, b V) bool) (p MapPatch[V]) {
	for key := range cowmap.Diff(old, now, equal) {
		value, exists := now.Lookup(key)
		if !exists {
			p.Removed = append(p.Removed, key)
			continue
		}
		if p.Set == nil {
			p.Set = map[string]V{}
		}
		p.Set[key] = value
	}
	return p
}

var errOtherTable = errors.New("the patch is for another routing table")

// Apply returns the new table, which shares memory with the old one.
func (p *Patch) Apply(old *Table) (*Table, error) {
	if old == nil || len(p.Hosts) != len(p.Rest.Listeners) {
		return nil, errOtherTable
	}
	t := new(p.Rest)
	t.Listeners = slices.Clone(t.Listeners)
	for i, runs := range p.Hosts {
		known := old.hostsAt(i)
		var pieces [][]*Host
		for _, run := range runs {
			if run.From < 0 || run.Count < 0 || run.Count > len(known)-run.From {
				return nil, errOtherTable
			}
			pieces = append(pieces, known[run.From:run.From+run.Count], run.New)
		}
		if len(runs) == 1 && len(runs[0].New) == 0 { // as for a change of endpoints
			t.Listeners[i].Hosts = pieces[0]
		} else {
			t.Listeners[i].Hosts = slices.Concat(pieces...)
		}
	}
	t.Certificates = p.Certificates.apply(old.Certificates)
	t.Backends = p.Backends.apply(old.Backends)
	t.Passwords = p.Passwords.apply(old.Passwords)
	return t, nil
}

func (p MapPatch[V]) apply(old cowmap.Map[string, V]) cowmap.Map[string, V] {
	if len(p.Set)+len(p.Removed) == 0 {
		return old
	}
	now := old.Clone()
	for key, value := range p.Set {
		now.Set(key, value)
	}
	for _, key := range p.Removed {
		now.Delete(key)
	}
	return now
}

// WithoutCertificates returns a copy in which those that omit selects have no content. They are most of a table's bytes.
func (t *Table) WithoutCertificates(omit func(key string, c Certificate) bool) *Table {
	certificates := t.Certificates.Plain() // a clone would keep the content in memory
	for key, c := range certificates {
		if omit(key, c) {
			certificates[key] = Certificate{}
		}
	}
	short := *t
	short.Certificates = cowmap.Of(certificates)
	return &short
}
