package access

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestJudgeAddress(t *testing.T) {
	view := func(label string, node bool, neighbour string, addresses ...string) vipView {
		v := vipView{label: label, node: node}
		v.Neighbour = neighbour
		for _, text := range addresses {
			v.Addresses = append(v.Addresses, netip.MustParsePrefix(text))
		}
		return v
	}
	a, far := view("a", true, "", "10.0.0.1/24", "fd00::1/64"), view("far", true, "", "10.0.1.1/24")
	hears := view("b", false, "02:00:00:00:00:09", "10.0.0.2/24")
	for _, c := range []struct {
		ip          string
		views       []vipView
		floating    bool
		wantError   string
		wantOutside []string
	}{
		{ip: "10.0.0.50", views: []vipView{a}},
		{ip: "fd00::ffff:ffff:ffff:ffff", views: []vipView{a}},
		{ip: "10.0.0.255", views: []vipView{view("wide", true, "", "10.0.0.1/16")}},
		{ip: "10.0.0.50", views: []vipView{a, far}, wantOutside: []string{"far"}},
		{ip: "10.0.0.50", views: []vipView{view("server", false, "", "10.0.0.1/24")}},
		{ip: "10.0.0.50", views: []vipView{view("server", false, "", "10.0.0.1/24"), far}, wantError: "not in the subnet of the machines (10.0.1.0/24)"},
		{ip: "10.0.0.1", views: []vipView{hears, a}, wantError: "an address of a"},
		{ip: "10.0.0.0", views: []vipView{a}, wantError: "network address of 10.0.0.0/24"},
		{ip: "10.0.0.255", views: []vipView{a}, wantError: "broadcast address of 10.0.0.0/24"},
		{ip: "10.0.0.50", views: []vipView{a, hears}, wantError: "02:00:00:00:00:09 responds for it to b"},
		{ip: "203.0.113.7", views: []vipView{a}, wantError: "floating-ip-program"},
		{ip: "203.0.113.7", views: []vipView{a}, floating: true},
		{ip: "10.0.0.50", views: []vipView{a, hears}, floating: true},
		{ip: "10.0.0.1", views: []vipView{a}, floating: true, wantError: "an address of a"},
	} {
		outside, err := judgeAddress(netip.MustParseAddr(c.ip), c.views, c.floating)
		if (err == nil) != (c.wantError == "") || err != nil && !strings.Contains(err.Error(), c.wantError) || !slices.Equal(outside, c.wantOutside) {
			t.Errorf("%s: %v and %v, want %v and %q", c.ip, outside, err, c.wantOutside, c.wantError)
		}
	}
}
