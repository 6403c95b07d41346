package ingress

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/wire"
)

// recordIndex has the leader's records by namespace and by host name.
type recordIndex struct {
	records []*corev1.ConfigMap
	// byNamespace is replaced, not changed, because results have it.
	byNamespace map[string]Grants
	byHost      map[string][]grantKey
	withPorts   map[string]bool // namespaces
}

// grantKey names one set of one namespace's Grants.
type grantKey struct{ namespace, key string }

// update reads the records that have changed. It returns the host names whose entries differ, and whether ports do.
func (x *recordIndex) update(records []*corev1.ConfigMap) (hosts []string, portsChanged bool) {
	if x.byNamespace == nil {
		x.byNamespace, x.byHost, x.withPorts = map[string]Grants{}, map[string][]grantKey{}, map[string]bool{}
	}
	removed, added := diffLists(&x.records, records)
	if len(removed)+len(added) == 0 {
		return nil, false
	}
	old, now := byGrantsNamespace(removed), byGrantsNamespace(added)
	for namespace := range old {
		if now[namespace] == nil {
			now[namespace] = nil // it is gone
		}
	}
	x.byNamespace = maps.Clone(x.byNamespace)
	for namespace, record := range now {
		before, after := dataOf(old[namespace]), dataOf(record)
		grants := Grants{}
		maps.Copy(grants, x.byNamespace[namespace])
		for _, key := range changedKeys(before, after) {
			items, changed := rereadItems(grants[key], before[key], after[key])
			grants[key] = items
			if _, exists := after[key]; !exists {
				delete(grants, key)
			}
			switch key {
			case wire.GrantedHosts, releasedHosts, sharedHosts:
				x.indexHosts(grantKey{namespace, key}, items, changed)
				hosts = append(hosts, changed...)
			case grantedPorts:
				portsChanged = portsChanged || len(changed) > 0
			}
		}
		x.byNamespace[namespace] = grants
		if record == nil {
			delete(x.byNamespace, namespace)
		}
		delete(x.withPorts, namespace)
		if grants[grantedPorts].Len() > 0 {
			x.withPorts[namespace] = true
		}
	}
	slices.Sort(hosts)
	return hosts, portsChanged
}

func dataOf(record *corev1.ConfigMap) map[string]string {
	if record == nil {
		return nil
	}
	return record.Data
}

func changedKeys(before, after map[string]string) []string {
	return slices.Collect(cowmap.Diff(cowmap.Of(before), cowmap.Of(after), func(a, b string) bool { return a == b }))
}

// rereadItems takes the items of the text before. It returns those of the text after, and those that only one
// of the texts has. The leader sorts the lines, so one new item costs the parsing of one line.
func rereadItems(items cowmap.Set[string], before, after string) (_ cowmap.Set[string], changed []string) {
	items = items.Clone()
	oldLines, newLines := differingLines(before, after)
	for item := range strings.FieldsSeq(newLines) {
		if !items.Has(item) {
			item = strings.Clone(item) // or it would keep this version of the record in memory
			items.Set(item, true)
			changed = append(changed, item)
		}
	}
	if oldLines == "" {
		return items, changed
	}
	gone := map[string]bool{}
	for item := range strings.FieldsSeq(oldLines) {
		gone[item] = true
	}
	for item := range strings.FieldsSeq(after) { // the whole text, which may have had an item twice
		delete(gone, item)
	}
	for item := range gone {
		item = strings.Clone(item)
		items.Delete(item)
		changed = append(changed, item)
	}
	return items, changed
}

// differingLines returns two texts without the lines with which both begin or end.
func differingLines(a, b string) (string, string) {
	for a != "" && b != "" {
		firstOfA, restOfA, _ := strings.Cut(a, "\n")
		firstOfB, restOfB, _ := strings.Cut(b, "\n")
		if firstOfA != firstOfB {
			break
		}
		a, b = restOfA, restOfB
	}
	for a != "" && b != "" {
		endOfA, endOfB := strings.LastIndexByte(a, '\n'), strings.LastIndexByte(b, '\n')
		if a[endOfA+1:] != b[endOfB+1:] {
			break
		}
		a, b = a[:max(endOfA, 0)], b[:max(endOfB, 0)]
	}
	return a, b
}

func byGrantsNamespace(records []*corev1.ConfigMap) map[string]*corev1.ConfigMap {
	all := map[string]*corev1.ConfigMap{}
	for _, record := range records {
		if namespace, ok := GrantsNamespace(record); ok {
			all[namespace] = record
		}
	}
	return all
}

// indexHosts follows the names that have joined or left a set, which now has items.
func (x *recordIndex) indexHosts(set grantKey, items cowmap.Set[string], changed []string) {
	for _, host := range changed {
		if items.Has(host) {
			x.byHost[host] = append(x.byHost[host], set)
		} else if left := slices.DeleteFunc(x.byHost[host], func(k grantKey) bool { return k == set }); len(left) > 0 {
			x.byHost[host] = left
		} else {
			delete(x.byHost, host)
		}
	}
}

// excerpt returns what a build of some host names reads.
func (x *recordIndex) excerpt(hosts []string) map[string]Grants {
	out := &Result{Grants: map[string]Grants{}}
	for namespace := range x.withPorts {
		out.Grants[namespace] = Grants{grantedPorts: x.byNamespace[namespace][grantedPorts]}
	}
	for _, host := range hosts {
		for _, set := range x.byHost[host] {
			out.Grant(set.namespace, set.key, host)
		}
	}
	return out.Grants
}
