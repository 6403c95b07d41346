// Package endpointslice distributes endpoints over EndpointSlices with few writes, for the
// controllers of Services and NetworkPolicies.
package endpointslice

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// PortGroup holds the endpoints that have the same IP family and port numbers.
type PortGroup struct {
	Type      discoveryv1.AddressType
	Ports     []discoveryv1.EndpointPort
	Endpoints []discoveryv1.Endpoint
}

// Set describes the slices of one Service, or of one NetworkPolicy selector.
type Set struct {
	Namespace string
	Name      string // the names of all slices begin with this
	Seed      string // makes the names differ from those of other sets
	Labels    map[string]string
	Owners    []metav1.OwnerReference
	// Preconditions adds to a command the preconditions that a slice's content depends on.
	Preconditions func(*plan.Change) *plan.Change
	// ID returns the same text for the same endpoint.
	ID func(*discoveryv1.Endpoint) string
	// Annotate, if set, updates the annotations that describe a slice's endpoints.
	Annotate func(*discoveryv1.EndpointSlice)
}

// Reconcile plans the writes that give the slices the endpoints of the groups. An endpoint stays in
// its slice, so that only one slice changes when a pod comes or goes. If live is false, it creates
// no slice.
func (f *Set) Reconcile(w *plan.World, groups Groups, current []*discoveryv1.EndpointSlice, live bool) []*plan.Change {
	used := map[string]bool{}
	var chain []*plan.Change
	for _, signature := range slices.Sorted(maps.Keys(groups)) {
		group := groups[signature]
		var matching []*discoveryv1.EndpointSlice
		for _, slice := range current {
			if slice.DeletionTimestamp == nil && Signature(slice.AddressType, slice.Ports) == signature {
				matching = append(matching, slice)
			}
		}
		for i, endpoints := range f.distribute(group.Endpoints, matching) {
			if i < len(matching) {
				if len(endpoints) > 0 || (i == 0 && len(group.Endpoints) == 0) {
					used[matching[i].Name] = true
					chain = append(chain, f.update(matching[i], endpoints))
				}
				continue
			}
			if live {
				name := f.sliceName(w, signature, used)
				used[name] = true
				chain = append(chain, f.create(w, name, group, endpoints))
			}
		}
	}
	for _, slice := range current {
		if !used[slice.Name] && slice.DeletionTimestamp == nil {
			chain = append(chain, f.Preconditions(&plan.Change{}).Delete(slice, w.Now))
		}
	}
	return chain
}

// Groups are PortGroups by their Signature.
type Groups map[string]*PortGroup

// Of returns the group for a family and ports. It adds an empty one if there is none.
func (g Groups) Of(family discoveryv1.AddressType, ports []discoveryv1.EndpointPort) *PortGroup {
	signature := Signature(family, ports)
	if g[signature] == nil {
		g[signature] = &PortGroup{Type: family, Ports: ports}
	}
	return g[signature]
}

// Signature returns the same text for slices that can hold the same endpoints.
func Signature(family discoveryv1.AddressType, ports []discoveryv1.EndpointPort) string {
	if family == discoveryv1.AddressTypeIPv4 {
		return PortSignature(ports) // the names of existing slices derive from it
	}
	return string(family) + " " + PortSignature(ports)
}

// PortSignature returns the same text for the same list of ports.
func PortSignature(ports []discoveryv1.EndpointPort) string {
	parts := make([]string, len(ports))
	for i, p := range ports {
		parts[i] = fmt.Sprintf("%s/%s/%d/%s", ptr.Deref(p.Name, ""), ptr.Deref(p.Protocol, ""), ptr.Deref(p.Port, 0), ptr.Deref(p.AppProtocol, ""))
	}
	return strings.Join(parts, ",")
}

// distribute splits the endpoints into one list for each slice. An endpoint stays in its slice. New
// ones fill slices that are not full, and the rest needs new slices. The first lists belong to the
// current slices, in their order. There is at least one list.
func (f *Set) distribute(endpoints []discoveryv1.Endpoint, current []*discoveryv1.EndpointSlice) [][]discoveryv1.Endpoint {
	at := map[string]int{}
	for i, slice := range current {
		for j := range slice.Endpoints {
			at[f.ID(&slice.Endpoints[j])] = i
		}
	}
	lists := make([][]discoveryv1.Endpoint, max(len(current), 1))
	var unassigned []discoveryv1.Endpoint
	for _, e := range endpoints {
		if i, ok := at[f.ID(&e)]; ok && len(lists[i]) < index.SliceCapacity {
			lists[i] = append(lists[i], e)
		} else {
			unassigned = append(unassigned, e)
		}
	}
	for i := 0; len(unassigned) > 0; i++ {
		if i == len(lists) {
			lists = append(lists, nil)
		}
		n := min(index.SliceCapacity-len(lists[i]), len(unassigned))
		lists[i] = append(lists[i], unassigned[:n]...)
		unassigned = unassigned[n:]
	}
	for _, l := range lists {
		slices.SortFunc(l, func(a, b discoveryv1.Endpoint) int { return cmp.Compare(f.ID(&a), f.ID(&b)) })
	}
	return lists
}

// sliceName returns a free name for a slice. It is a hash of the set and the ports, so that a slice
// that is proposed twice is not created twice.
func (f *Set) sliceName(w *plan.World, signature string, used map[string]bool) string {
	for i := 0; ; i++ {
		sum := fnv.New32a()
		sum.Write([]byte(f.Seed + "/" + signature + "/" + strconv.Itoa(i)))
		name := f.Name[:min(len(f.Name), 50)] + "-" + rand.SafeEncodeString(strconv.FormatUint(uint64(sum.Sum32()), 10))
		if !used[name] && w.View.Get(fsm.Key{Resource: res.EndpointSlices, Namespace: f.Namespace, Name: name}) == nil {
			return name
		}
	}
}

func (f *Set) create(w *plan.World, name string, group *PortGroup, endpoints []discoveryv1.Endpoint) *plan.Change {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: f.Namespace, Name: name, GenerateName: f.Name + "-", Labels: f.Labels, OwnerReferences: f.Owners},
		AddressType: group.Type,
		Endpoints:   endpoints,
		Ports:       group.Ports,
	}
	if f.Annotate != nil {
		f.Annotate(slice)
	}
	w.PrepareForCreate(slice)
	return f.Preconditions((&plan.Change{}).IfNamespaceActive(f.Namespace)).Create(slice)
}

// update plans the slice with these endpoints. The change is empty if the slice has
// them already.
func (f *Set) update(slice *discoveryv1.EndpointSlice, endpoints []discoveryv1.Endpoint) *plan.Change {
	updated := slice.DeepCopy()
	updated.Endpoints, updated.Labels, updated.OwnerReferences = endpoints, f.Labels, f.Owners
	if f.Annotate != nil {
		f.Annotate(updated)
	}
	c := &plan.Change{}
	if !plan.SameBytes(slice, updated) {
		plan.BumpGeneration(updated)
		f.Preconditions(c).Update(slice, updated)
	}
	return c
}
