package ingress

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

func sliceOfSize(service Name, size int) *Slice {
	s := &Slice{Service: service, Ports: map[string]uint16{"": 80}}
	for i := range size {
		address := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 0)
		s.Endpoints = append(s.Endpoints, routetable.Endpoint{Address: address, Ready: i%100 != 0})
	}
	return s
}

// Three backends of the large size exceed the limit of their namespace.
func TestAnEndpointTrackerEqualsADerivationFromNothing(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var tracker EndpointTracker
	result := &Result{Table: &routetable.Table{}}
	all := map[Name][]*Slice{}
	slicesOf := func(service Name) []*Slice { return all[service] }
	var last cowmap.Map[string, routetable.Backend]
	var lastCopy map[string]routetable.Backend
	limited := 0
	for step := range 150 {
		service := Name{Namespace: fmt.Sprint(random.IntN(2)), Name: fmt.Sprint(random.IntN(3))}
		key := fmt.Sprint(service, ":", random.IntN(2))
		result = new(*result)
		switch kind := random.IntN(8); kind {
		case 0:
			result.Backends = result.Backends.Clone()
			result.Backends.Delete(key)
		case 1, 2, 3:
			result.Backends = result.Backends.Clone()
			result.Backends.Set(key, ServicePort{Service: service, Protocol: []routetable.Protocol{"", routetable.H2C}[kind%2]})
		case 4:
			granted := map[string]bool{fmt.Sprint("10.0.0.", random.IntN(2)): true}
			result.Recorded = map[string]Grants{service.Namespace: {wire.GrantedAddresses: cowmap.Of(granted)}}
		default:
			slice := sliceOfSize(service, []int{2, 3, namespaceEndpoints/3 + 1}[kind-5])
			slice.HandWritten = kind == 5
			all[service] = []*Slice{slice}
			tracker.Changed(service)
		}
		got := tracker.Update(result, slicesOf).Backends
		if !maps.EqualFunc(got.Plain(), result.Endpoints(slicesOf).Backends.Plain(), routetable.Backend.Equal) {
			t.Fatalf("step %d gives other backends", step)
		}
		if !maps.EqualFunc(last.Plain(), lastCopy, routetable.Backend.Equal) {
			t.Fatalf("step %d has changed the earlier table", step)
		}
		last, lastCopy = got, got.Plain()
		if n := tracker.namespaces[service.Namespace]; n != nil && n.limited {
			limited++
		}
	}
	if limited == 0 {
		t.Error("no namespace has reached its limit")
	}
}

func TestAnEndpointTrackerReadsOnlyWhatHasChanged(t *testing.T) {
	result := &Result{Table: &routetable.Table{}}
	add := func(name string) {
		result.Backends.Set(name, ServicePort{Service: Name{Namespace: "shop", Name: name}})
	}
	for i := range 100 {
		add(fmt.Sprint(i))
	}
	var tracker EndpointTracker
	reads := 0
	slicesOf := func(Name) []*Slice {
		reads++
		return nil
	}
	tracker.Update(result, slicesOf)
	result, reads = &Result{Table: result.Table, Backends: result.Backends.Clone()}, 0
	add("new")
	tracker.Changed(Name{Namespace: "shop", Name: "7"})
	if tracker.Update(result, slicesOf); reads != 2 {
		t.Errorf("a new and a changed Service cost %d reads", reads)
	}
}
