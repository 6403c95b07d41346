package service

import (
	"fmt"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

func TestHintsSelectNearEndpoints(t *testing.T) {
	endpoint := func(last byte, node string, hints *Hints) Endpoint {
		return Endpoint{IP: netip.AddrFrom4([4]byte{10, 42, 0, last}), Node: node, Ready: true, Hints: hints}
	}
	hinted := func(last byte, node, zone string) Endpoint {
		return endpoint(last, node, &Hints{Nodes: []string{node}, Zones: []string{zone}})
	}
	all := []Endpoint{hinted(1, "a", "east"), hinted(2, "b", "east"), hinted(3, "c", "west")}
	byZone := func(last byte, node, zone string) Endpoint {
		return endpoint(last, node, &Hints{Zones: []string{zone}})
	}
	leaving := hinted(1, "a", "east")
	leaving.Ready, leaving.Leaving = false, true
	for name, c := range map[string]struct {
		node      Node
		local     bool
		endpoints []Endpoint
		want      string
	}{
		"same node":          {Node{Name: "a", Zone: "east"}, false, all, "[1]"},
		"same zone":          {Node{Name: "d", Zone: "east"}, false, all, "[1 2]"},
		"only zones":         {Node{Name: "a", Zone: "east"}, false, []Endpoint{byZone(1, "a", "east"), byZone(2, "b", "east"), all[2]}, "[1 2]"},
		"empty zone":         {Node{Name: "d", Zone: "north"}, false, all, "[1 2 3]"},
		"no zone":            {Node{Name: "d"}, false, all, "[1 2 3]"},
		"one has no hint":    {Node{Name: "a", Zone: "east"}, false, []Endpoint{all[0], endpoint(3, "c", nil)}, "[1 3]"},
		"near one is lost":   {Node{Name: "d", Zone: "west", Lost: map[string]bool{"c": true}}, false, all, "[1 2]"},
		"near one is ending": {Node{Name: "a", Zone: "east"}, false, []Endpoint{leaving, all[2]}, "[3]"},
		"Local comes first":  {Node{Name: "d", Zone: "east"}, true, all, "[]"},
	} {
		port := Port{Protocol: unix.IPPROTO_TCP, Port: 80}
		s := &Service{Name: Name{"d", "web"}, ClusterIP: ip("10.43.0.7"), Ports: []Port{port}, InternalLocal: c.local}
		state := NewState()
		state.SetService(s.Name, s)
		state.SetSlice(s.Name, &Slice{Name: s.Name, Service: "web", Ports: []Port{port}, Endpoints: c.endpoints})
		var got []int
		for _, target := range NewGuide(state, &c.node).Way(FrontAt(s.ClusterIP, port.Protocol, port.Port), true).Targets {
			got = append(got, int(target.IP.As4()[3]))
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: the targets are %v, want %s", name, got, c.want)
		}
	}
}
