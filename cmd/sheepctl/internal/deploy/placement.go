package deploy

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

var (
	sectionOf = map[layout.Role]string{layout.Server: "server-settings", layout.Agent: "worker-settings"}
	nounOf    = map[layout.Role]string{layout.Server: "server", layout.Agent: "worker"}
)

// dropUnused removes the settings that a role neither uses nor passes on to new workers.
func dropUnused(wanted layout.Settings, role layout.Role) {
	used := setting.For(role, wanted)
	clear(wanted)
	maps.Copy(wanted, used)
}

// misplaced names the settings that have no effect where they stand, and the right place.
func (s *Spec) misplaced(hosts []*host) (warnings []string) {
	examine := func(place string, settings layout.Settings, hosts []*host, roles ...layout.Role) {
		for _, key := range settings.Keys() {
			if why := whyUnused(key, hosts, roles); why != "" {
				warnings = append(warnings, fmt.Sprintf("%s: %s %s", place, key, why))
			}
		}
	}
	if s.doubt != nil {
		warnings = append(warnings, "cluster file: "+s.doubt.Error())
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
	examine("--set", s.set, hosts, layout.Roles...)
	for _, h := range hosts {
		examine("host-settings: "+h.label, h.own, []*host{h}, layout.Roles...)
	}
	return append(warnings, disagreements(hosts)...)
}

// whyUnused is "" if the key has an effect on one of these roles of one of these hosts.
func whyUnused(key string, hosts []*host, roles []layout.Role) (why string) {
	home := layout.Server
	if !setting.AppliesTo(key, home) {
		home = layout.Agent
	}
	if !setting.AppliesTo(key, roles[0]) && len(roles) == 1 {
		return fmt.Sprintf("has no effect on %ss; move it to %s", nounOf[roles[0]], sectionOf[home])
	}
	if len(roles) == 1 {
		home = roles[0]
	}
	why = fmt.Sprintf("has no effect, because no %s is listed", nounOf[home])
	if len(hosts) == 1 && hosts[0].own[key] != nil {
		why = fmt.Sprintf("has no effect, because %s is not a %s; move it to %s, or to a %[2]s under host-settings", hosts[0].label, nounOf[home], sectionOf[home])
	}
	for _, h := range hosts {
		for _, role := range roles {
			if h.wanted[role] == nil || !setting.AppliesTo(key, role) {
				continue
			}
			if why = setting.Unmet(merged(h.services[role].settings, h.wanted[role]), key); why == "" {
				return ""
			}
		}
	}
	return why
}

// disagreements names the settings that host-settings makes differ between servers.
func disagreements(hosts []*host) (warnings []string) {
	servers := slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.wanted[layout.Server] == nil })
	for _, h := range servers {
		for _, key := range h.own.Keys() {
			differs := func(other *host) bool {
				return setting.Value(other.wanted[layout.Server], key) != setting.Value(h.own, key)
			}
			if setting.Shared(key) && !setting.IsPath(key) && slices.ContainsFunc(servers, differs) {
				warnings = append(warnings, fmt.Sprintf("host-settings: %s: %s would differ between servers, and depend on which one leads or is asked; move it to server-settings", h.label, key))
			}
		}
	}
	return warnings
}
