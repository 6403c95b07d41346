package deploy

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

func TestPrintedFileChangesNothing(t *testing.T) {
	shared := layout.Settings{"log-json": {"true"}, "service-cidr": {"10.77.0.0/16"}}
	server := func(own layout.Settings) layout.Settings {
		return merged(shared, layout.Settings{"vip": {"fd00::50"}, "tls-san": {"*.example.com", "null"}}, own)
	}
	machine := func(ssh, name string, server, agent layout.Settings) description.Machine {
		m := description.Machine{SSH: ssh, Services: map[layout.Role]description.Service{}}
		for role, settings := range map[layout.Role]layout.Settings{layout.Server: server, layout.Agent: agent} {
			if settings != nil {
				m.Services[role] = description.Service{Name: name, Settings: settings}
			}
		}
		return m
	}
	all := []description.Machine{
		machine("admin@a", "a", server(layout.Settings{"advertise": {"fd00::1"}, "log-level": {"debug"}}), shared),
		machine("[fd00::2]:2222", "b", server(layout.Settings{"audit-log": {`/var/log/it's "$HOME"; #1`}}), merged(shared, layout.Settings{"max-pods": {"010"}})),
		machine("c", "c", server(nil), merged(shared, layout.Settings{"node-labels": {"disk=ssd", "rack=1"}, "local-addr": {""}})),
		machine("d", "d", nil, merged(shared, layout.Settings{"node-taints": {"a=b:NoSchedule"}, "data-dir": {"/srv/ü\n"}})),
		machine("e", "e", server(nil), nil),
	}
	for n := range all {
		d := &description.Description{Revision: 7, SSHUser: "ops", Machines: all[:n+1]}
		r := Options{}.begin()
		err := r.parse(d.File(), ".")
		if err == nil {
			r.hosts, err = r.Spec.hosts()
		}
		if err != nil || r.revision != 7 || r.SSHUser != "ops" || len(r.hosts) != n+1 {
			t.Fatalf("%v, revision %d, user %q and %d hosts from:\n%s", err, r.revision, r.SSHUser, len(r.hosts), d.File())
		}
		for _, h := range r.hosts {
			r.link.adopt(h)
			m := all[slices.IndexFunc(all, func(m description.Machine) bool { return m.SSH == h.label })]
			for role, s := range h.services {
				has, ok := m.Services[role]
				if listed(s) != ok {
					t.Errorf("%s: listed as %s = %v in:\n%s", h.label, role, listed(s), d.File())
				}
				if !ok {
					continue
				}
				s.joined.Name, s.settings, s.config = has.Name, has.Settings, has.Settings.YAML()+record(shared, role)
				if c, err := planChange(s, r.declared(s), d); err != nil || c.restarts() {
					t.Errorf("%s: the %s changes (%v): %q with:\n%s", h.label, role, err, c.describe(), d.File())
				}
			}
		}
	}
}
