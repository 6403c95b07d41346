package description

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// File returns a cluster file with which `cluster up` changes nothing.
func (d *Description) File() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", revisionLine(d.Revision))
	d.writeMachines(&b)
	if d.SSHUser != "" {
		fmt.Fprintf(&b, "ssh-user: %s\n", scalar(d.SSHUser))
	}
	servers, workers := d.common(layout.Server), d.common(layout.Agent)
	own, notes := d.hostSettings(map[layout.Role]layout.Settings{layout.Server: servers, layout.Agent: workers})
	both := layout.Settings{}
	for key, value := range workers {
		if other, ok := servers[key]; ok && slices.Equal(value, other) {
			both[key] = value
			delete(servers, key)
			delete(workers, key)
		}
	}
	if vip := servers.Get("vip"); vip != "" {
		fmt.Fprintf(&b, "vip: %s\n", scalar(vip))
		delete(servers, "vip")
	}
	writeSection(&b, "", "settings", both)
	writeSection(&b, "", "server-settings", servers)
	writeSection(&b, "", "worker-settings", workers)
	if len(own) > 0 {
		b.WriteString("host-settings:\n")
	}
	for _, m := range d.Machines {
		writeSection(&b, "  ", scalar(m.SSH), own[m.SSH])
	}
	for _, note := range notes {
		fmt.Fprintf(&b, "# %s\n", note)
	}
	return b.String()
}

// writeMachines uses a list of machines only where that gives each the roles that it has.
func (d *Description) writeMachines(b *strings.Builder) {
	var servers, workers, onlyWorkers []string
	for _, m := range d.Machines {
		_, server := m.Services[layout.Server]
		_, worker := m.Services[layout.Agent]
		if server {
			servers = append(servers, scalar(m.SSH))
		}
		if worker {
			workers = append(workers, scalar(m.SSH))
		}
		if worker && !server {
			onlyWorkers = append(onlyWorkers, scalar(m.SSH))
		}
	}
	key := "servers"
	if len(workers)-len(onlyWorkers) == len(servers) && (len(servers) == 1 || len(servers) == 3) {
		key, workers = "machines", onlyWorkers
	}
	fmt.Fprintf(b, "%s: [%s]\n", key, strings.Join(servers, ", "))
	if len(workers) > 0 {
		fmt.Fprintf(b, "workers: [%s]\n", strings.Join(workers, ", "))
	}
}

// common returns the settings that all inspected services of a role share.
func (d *Description) common(role layout.Role) (shared layout.Settings) {
	for _, m := range d.Machines {
		s, ok := m.Services[role]
		if !ok || s.Unread {
			continue
		}
		if shared == nil {
			shared = setting.For(role, s.Settings)
		}
		maps.DeleteFunc(shared, func(key string, _ []string) bool {
			_, given := s.Settings[key]
			return !given || ofOneMachine(key) || setting.Value(shared, key) != setting.Value(s.Settings, key)
		})
	}
	if shared == nil {
		return layout.Settings{}
	}
	return shared
}

// ofOneMachine reports whether a value must not pass to a machine that is added to the file.
func ofOneMachine(key string) bool {
	return slices.Contains([]string{"name", "node-name", "addr", "advertise", "node-ip", "node-external-ip", "provider-id"}, key)
}

// hostSettings returns the other settings by machine, and notes on those that a cluster file cannot have.
func (d *Description) hostSettings(common map[layout.Role]layout.Settings) (own map[string]layout.Settings, notes []string) {
	own = map[string]layout.Settings{}
	for _, m := range d.Machines {
		settings := layout.Settings{}
		for _, role := range layout.Roles {
			s := m.Services[role]
			if s.Unread {
				notes = append(notes, fmt.Sprintf("The settings of %s %q are unknown. `sheepctl cluster describe -f FILE` reads them over SSH.", role, s.Name))
			}
			for _, key := range setting.For(role, s.Settings).Keys() {
				if _, shared := common[role][key]; shared {
					continue
				}
				automatic := key == "advertise" && !slices.Contains(s.Declared, key) // the installer chooses it
				if key != "vip" && !automatic && m.agreesOn(key, s.Settings) {
					settings[key] = s.Settings[key]
				} else {
					notes = append(notes, fmt.Sprintf("Only %s of %s sets %s: %q", role.Config(), m.SSH, key, s.Settings.Get(key)))
				}
			}
		}
		if len(settings) > 0 {
			own[m.SSH] = settings
		}
	}
	return own, notes
}

// agreesOn reports whether all services that a machine's host-settings would give a value have it.
func (m Machine) agreesOn(key string, settings layout.Settings) bool {
	for role, s := range m.Services {
		if setting.AppliesTo(key, role) && setting.Value(s.Settings, key) != setting.Value(settings, key) {
			return false
		}
	}
	return true
}

func writeSection(b *strings.Builder, indent, name string, settings layout.Settings) {
	if len(settings) == 0 {
		return
	}
	fmt.Fprintf(b, "%s%s:\n", indent, name)
	for _, key := range settings.Keys() {
		var items []string
		for _, item := range settings[key] {
			items = append(items, scalar(item))
		}
		value := strings.Join(items, ", ")
		if len(items) != 1 {
			value = "[" + value + "]"
		}
		fmt.Fprintf(b, "%s  %s: %s\n", indent, scalar(key), value)
	}
}

var plain = regexp.MustCompile(`^[\w/][\w@=./-]*$`)

// scalar quotes only where YAML needs it. The reader takes numbers and booleans as they are written.
func scalar(text string) string {
	if plain.MatchString(text) && !strings.EqualFold(text, "null") {
		return text
	}
	return strconv.Quote(text) // YAML has all of Go's escapes
}
