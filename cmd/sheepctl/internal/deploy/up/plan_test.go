package up

import (
	"net/netip"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestPlanSettings(t *testing.T) {
	const vip = "10.0.0.50"
	for name, c := range map[string]struct {
		hasFile          bool
		has, wanted, set layout.Settings
		changes          int
		want             []string
	}{
		"nothing": {},
		"a file": {hasFile: true, wanted: layout.Settings{"event-ttl": {"2h"}}, changes: 1,
			want: []string{"a: server setting event-ttl: ... (default) -> 2h"}},
		"a fixed setting": {hasFile: true, wanted: layout.Settings{"data-dir": {"/srv"}}, changes: 1,
			want: []string{"a: server setting data-dir: ...", "error: a: data-dir: it cannot change ..."}},
		"--set is for new machines": {set: layout.Settings{"event-ttl": {"2h"}},
			want: []string{"a: warning: not applied: event-ttl; ..."}},
		"--vip": {set: layout.Settings{machine.VIPKey: {vip}}, changes: 1,
			want: []string{"a: server setting vip: (not set) -> " + vip}},
		"the same --vip": {has: layout.Settings{machine.VIPKey: {vip}}, set: layout.Settings{machine.VIPKey: {vip}}},
	} {
		t.Run(name, func(t *testing.T) {
			hosts := deploytest.FleetOf("a:S b:s")
			s := hosts.First()
			s.Settings, s.Config = c.has, c.has.YAML()

			s.Host.Wanted[layout.Server] = machine.Merged(c.wanted, c.set)
			p, err := planSettings(hosts, &clusterfile.Spec{Overrides: c.set}, nil, c.hasFile)
			deploytest.CheckPlan(t, p.Plan, err, c.want)
			if len(p.changes) != c.changes {
				t.Errorf("%d changes, want %d", len(p.changes), c.changes)
			}
		})
	}
}

func TestPlanServerRestarts(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, members string
		hasFile        bool
		want           []string
	}{
		"all are listed":  {"a:S b:S c:S", "a b c", true, nil},
		"one server":      {"a:S", "a", true, []string{"warning: with 1 server(s), the API is unavailable ..."}},
		"a partial file":  {"a:S b:S", "a b c", true, []string{"error: server c is not listed: a file ..."}},
		"a partial --vip": {"a:S", "a b c", false, []string{"error: server b is not listed: the VIP ..."}},
	} {
		t.Run(name, func(t *testing.T) {
			p, err := planServerRestarts(deploytest.FleetOf(c.hosts), deploytest.StatusOf(c.members).Members, c.hasFile)
			deploytest.CheckPlan(t, p, err, c.want)
		})
	}
}

func TestPlanRemovedSettings(t *testing.T) {
	doubt := []string{"cost: f would remove ...: x. The file may be older ..."}
	for name, c := range map[string]struct {
		key                          string
		file                         clusterFile
		emptied, unread, interactive bool
		want                         []string
	}{
		"an address, by a current file":   {key: "tls-san", file: clusterFile{revision: 1, current: true}},
		"an address, by a file of no age": {key: "tls-san", want: doubt},
		"an address, explicitly":          {key: "tls-san", emptied: true},
		"another setting":                 {key: "audit-log"},
		"one that was never described":    {key: "audit-log", file: clusterFile{revision: 1, current: true}, unread: true, want: doubt},
		"on a terminal":                   {key: "audit-log", interactive: true, want: []string{"cost: these settings will be removed: audit-log: x"}},
		"a terminal is warned once":       {key: "tls-san", interactive: true, want: doubt},
	} {
		t.Run(name, func(t *testing.T) {
			removal := &change{Service: deploytest.FleetOf("a:S").First(), keys: []string{c.key}, old: layout.Settings{c.key: {"x"}}}
			if c.emptied {
				removal.next = layout.Settings{c.key: {""}}
			}
			services := map[layout.Role]description.Service{layout.Server: {Name: "a", Unread: c.unread}}
			described := &description.Description{Machines: []description.Machine{{Services: services}}}
			c.file.name = "f"
			deploytest.CheckPlan(t, planRemovedSettings([]*change{removal}, c.file, described, c.interactive), nil, c.want)
		})
	}
}

func TestPlanNewVIP(t *testing.T) {
	const one, two = "10.0.0.50", "10.0.0.51"
	for name, c := range map[string]struct {
		hosts, has, wanted, next, former string
		want                             []string
	}{
		"a new cluster": {hosts: "a:s", wanted: one, next: one},
		"unchanged":     {hosts: "a:S", has: one, wanted: one},
		"added":         {hosts: "a:S", wanted: one, next: one},
		"moved":         {hosts: "a:S", has: one, wanted: two, next: two, former: one},
		"removed":       {hosts: "a:S", has: one, former: one, want: []string{"warning: kubeconfigs that name " + one + " will stop ..."}},
	} {
		t.Run(name, func(t *testing.T) {
			first := deploytest.FleetOf(c.hosts).First()
			has, wanted := layout.Settings{machine.VIPKey: {c.has}}, layout.Settings{machine.VIPKey: {c.wanted}}
			first.Host.Wanted[layout.Server] = wanted
			var changes []*change
			if first.Member() && c.has != c.wanted {
				changes = []*change{{Service: first, keys: []string{machine.VIPKey}, old: has, next: wanted}}
			}
			p, next, former := planNewVIP(first, changes)
			deploytest.CheckPlan(t, p, nil, c.want)
			parse := func(text string) netip.Addr { return access.VIPOf(layout.Settings{machine.VIPKey: {text}}) }
			if next != parse(c.next) || former != parse(c.former) {
				t.Errorf("got %v after %v, want %q after %q", next, former, c.next, c.former)
			}
		})
	}
}
