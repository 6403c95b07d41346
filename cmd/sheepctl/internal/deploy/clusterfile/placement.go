package clusterfile

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

var (
	sectionOf = map[layout.Role]string{layout.Server: "server-settings", layout.Agent: "worker-settings"}
	NounOf    = map[layout.Role]string{layout.Server: "server", layout.Agent: "worker"}
)

// dropUnused removes the settings that a role neither uses nor passes on to new workers.
func dropUnused(wanted layout.Settings, role layout.Role) {
	used := setting.For(role, wanted)
	clear(wanted)
	maps.Copy(wanted, used)
}

// Misplaced names the settings that have no effect where they stand, and the right place.
func (s *Spec) Misplaced(hosts []*machine.Host) (warnings []string) {
	examine := func(place string, settings layout.Settings, hosts []*machine.Host, roles ...layout.Role) {
		for _, key := range settings.Keys() {
			if why := whyUnused(key, hosts, roles); why != "" {
				warnings = append(warnings, fmt.Sprintf("%s: %s %s", place, key, why))
			}
		}
	}
	if s.Doubt != nil {
		warnings = append(warnings, "cluster file: "+s.Doubt.Error())
	}
	examine("settings", s.sections["settings"], hosts, layout.Roles...)
	for _, role := range layout.Roles {
		settings := maps.Clone(s.sections[sectionOf[role]])
		if role == layout.Server { // workers inherit these
			for key := range setting.Inherited(settings, layout.Agent) {
				delete(settings, key)
			}
		}
		examine(sectionOf[role], settings, hosts, role)
	}
	examine("--set", s.Overrides, hosts, layout.Roles...)
	for _, h := range hosts {
		examine("host-settings: "+h.Label, h.Own, []*machine.Host{h}, layout.Roles...)
	}
	return append(warnings, disagreements(hosts)...)
}

// whyUnused is "" if the key has an effect on one of these roles of one of these hosts.
func whyUnused(key string, hosts []*machine.Host, roles []layout.Role) (why string) {
	home := layout.Server
	if !setting.AppliesTo(key, home) {
		home = layout.Agent
	}
	if !setting.AppliesTo(key, roles[0]) && len(roles) == 1 {
		return fmt.Sprintf("has no effect on %ss; move it to %s", NounOf[roles[0]], sectionOf[home])
	}
	if len(roles) == 1 {
		home = roles[0]
	}
	why = fmt.Sprintf("has no effect, because no %s is listed", NounOf[home])
	if len(hosts) == 1 && hosts[0].Own[key] != nil {
		why = fmt.Sprintf("has no effect, because %s is not a %s; move it to %s, or to a %[2]s under host-settings", hosts[0].Label, NounOf[home], sectionOf[home])
	}
	for _, h := range hosts {
		for _, role := range roles {
			if h.Wanted[role] == nil || !setting.AppliesTo(key, role) {
				continue
			}
			if why = setting.Unmet(machine.Merged(h.Services[role].Settings, h.Wanted[role]), key); why == "" {
				return ""
			}
		}
	}
	return why
}

// disagreements names the settings that host-settings makes differ between servers.
func disagreements(hosts []*machine.Host) (warnings []string) {
	servers := slices.DeleteFunc(slices.Clone(hosts), func(h *machine.Host) bool { return h.Wanted[layout.Server] == nil })
	for _, h := range servers {
		for _, key := range h.Own.Keys() {
			differs := func(other *machine.Host) bool {
				return setting.Value(other.Wanted[layout.Server], key) != setting.Value(h.Own, key)
			}
			if setting.Shared(key) && !setting.IsPath(key) && slices.ContainsFunc(servers, differs) {
				warnings = append(warnings, fmt.Sprintf("host-settings: %s: %s would differ between servers, and depend on which one leads or is asked; move it to server-settings", h.Label, key))
			}
		}
	}
	return warnings
}
