package up

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

func TestPrintedFileChangesNothing(t *testing.T) {
	shared := layout.Settings{"log-json": {"true"}, "service-cidr": {"10.77.0.0/16"}}
	server := func(own layout.Settings) layout.Settings {
		return machine.Merged(shared, layout.Settings{"vip": {"fd00::50"}, "tls-san": {"*.example.com", "null"}}, own)
	}
	described := func(ssh, name string, server, agent layout.Settings) description.Machine {
		m := description.Machine{SSH: ssh, Services: map[layout.Role]description.Service{}}
		for role, settings := range map[layout.Role]layout.Settings{layout.Server: server, layout.Agent: agent} {
			if settings != nil {
				m.Services[role] = description.Service{Name: name, Settings: settings}
			}
		}
		return m
	}
	all := []description.Machine{
		described("admin@a", "a", server(layout.Settings{"advertise": {"fd00::1"}, "log-level": {"debug"}}), shared),
		described("[fd00::2]:2222", "b", server(layout.Settings{"audit-log": {`/var/log/it's "$HOME"; #1`}}), machine.Merged(shared, layout.Settings{"max-pods": {"010"}})),
		described("c", "c", server(nil), machine.Merged(shared, layout.Settings{"node-labels": {"disk=ssd", "rack=1"}, "local-addr": {""}})),
		described("d", "d", nil, machine.Merged(shared, layout.Settings{"node-taints": {"a=b:NoSchedule"}, "data-dir": {"/srv/ü\n"}})),
		described("e", "e", server(nil), nil),
	}
	for n := range all {
		d := &description.Description{Revision: 7, SSHUser: "ops", Machines: all[:n+1]}
		r := session.Options{}.Begin()
		err := r.Parse(d.File(), ".")
		if err == nil {
			r.Hosts, err = r.Spec.ListedHosts()
		}
		if err != nil || r.Revision != 7 || r.SSHUser != "ops" || len(r.Hosts) != n+1 {
			t.Fatalf("%v, revision %d, user %q and %d hosts from:\n%s", err, r.Revision, r.SSHUser, len(r.Hosts), d.File())
		}
		for _, h := range r.Hosts {
			r.Link.Adopt(h)
			m := all[slices.IndexFunc(all, func(m description.Machine) bool { return m.SSH == h.Label })]
			for role, s := range h.Services {
				has, ok := m.Services[role]
				if machine.Listed(s) != ok {
					t.Errorf("%s: listed as %s = %v in:\n%s", h.Label, role, machine.Listed(s), d.File())
				}
				if !ok {
					continue
				}
				s.Joined.Name, s.Settings, s.Config = has.Name, has.Settings, has.Settings.YAML()+machine.RecordOf(shared, role)
				if c, err := planChange(s, r.Declared(s), d); err != nil || c.restarts() {
					t.Errorf("%s: the %s changes (%v): %q with:\n%s", h.Label, role, err, c.describe(), d.File())
				}
			}
		}
	}
}
