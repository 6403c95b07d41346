package deploy

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// Each step is a `cluster up` on the files that the one before has left.
func TestTheVIPStaysUntilItIsRemoved(t *testing.T) {
	files := map[string]string{"a/server": "# mine\nlog-level: debug\n", "a/agent": "max-pods: 3\n"}
	for i, step := range []struct {
		set, file, want string
		restarts        int
	}{
		{"vip=10.0.0.50", "", "10.0.0.50", 1},
		{"vip=10.0.0.50", "", "10.0.0.50", 0},
		{"", "", "10.0.0.50", 0},
		{"", "machines: a", "10.0.0.50", 0},
		{"vip=10.0.0.51", "machines: a", "10.0.0.51", 1},
		{"", "machines: a", "10.0.0.51", 0},
		{"vip=", "", "", 1},
		{"", "machines: a\nvip: 10.0.0.52", "10.0.0.52", 1},
		{"", "", "10.0.0.52", 0},
		{"", "machines: a", "", 1},
	} {
		u, out := plannedWith(t, Spec{Machines: []string{"a"}, Set: strings.Fields(step.set)}, step.file, files)
		for _, c := range u.changes {
			files["a/"+string(c.role)] = c.newText
		}
		got, err := layout.ParseSettings([]byte(files["a/server"]))
		if err != nil || got.Get(vipKey) != step.want || len(u.restarting()) != step.restarts || strings.Contains(out, "warning") {
			t.Fatalf("step %d: the VIP is %q after %d restarts, want %q after %d: %v\n%s", i, got.Get(vipKey), len(u.restarting()), step.want, step.restarts, err, out)
		}
	}
	if !strings.HasPrefix(files["a/server"], "# mine\nlog-level: debug\n") || strings.Contains(files["a/agent"], vipKey) {
		t.Errorf("the files are %q", files)
	}
}

func TestBadVIPInAClusterFile(t *testing.T) {
	for text, want := range map[string]string{
		"vip: shop.example.com":                      "not a unicast IP",
		"vip: 10.0.0.50/24":                          "without a port or a prefix length",
		"vip: 127.0.0.1":                             "not a unicast IP",
		"vip: [10.0.0.50, 10.0.0.51]":                "one IP address",
		"vip: 10.0.0.50\nsettings: {vip: 10.0.0.51}": "give it once",
		"host-settings: {b: {vip: 10.0.0.50}}":       "the same on all servers",
	} {
		if _, got := planned(t, "servers: [a, b]\n"+text, nil); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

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
