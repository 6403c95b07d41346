// Package deploy creates, changes, upgrades and restores a cluster over the user's ssh. It keeps no
// local state: each run inspects the machines, takes the cluster's lease, does what is missing, and updates
// the cluster's description. On a machine, `shepherd install` does the work.
// frame.go has the path that all commands take.
package deploy

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/input"
	"github.com/shepherd-project/shepherd/cmd/internal/configfile"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// Spec is a cluster as the user describes it, in flags or in a file.
type Spec struct {
	Servers, Workers           []string // lists of [USER@]HOST[:PORT]
	Machines                   []string // workers, of which three are servers too; instead of Servers
	SSHUser, SSHKey, SSHConfig string
	From                       string   // where the programs are; empty: beside this one
	Set                        []string // KEY=VALUE for all machines

	file     string                     // as the user named it
	revision int64                      // of the description on which the file is based; 0 if it names none
	sections map[string]layout.Settings // settings, server-settings and worker-settings
	byHost   map[string]layout.Settings
	set      layout.Settings // Set, parsed
	doubt    error           // a line of the file that may not say what was meant

	machinesInFile bool // Machines are not those of the command line
}

func (s *Spec) hasFile() bool { return s.sections != nil }

// Load takes from a YAML file what no flag has set.
func (s *Spec) Load(path string) error {
	text, err := input.ReadFile(path)
	if err != nil {
		return err
	}
	s.file = path
	if err := s.parse(string(text), filepath.Dir(path)); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func (s *Spec) parse(text, dir string) error {
	values, err := configfile.Parse(text)
	if err != nil {
		return err
	}
	if s.revision, err = description.RevisionOf(text); err != nil {
		return err
	}
	s.doubt = configfile.Mistake(text)
	s.sections, s.byHost = map[string]layout.Settings{}, map[string]layout.Settings{}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := s.setKey(key, values[key], dir); err != nil {
			return errors.Join(s.doubt, fmt.Errorf("%s: %w", key, err))
		}
	}
	if len(s.Servers)+len(s.Machines) == 0 {
		return errors.New("it names no servers; add a line such as machines: [10.0.0.1, 10.0.0.2, 10.0.0.3]")
	}
	return nil
}

func (s *Spec) setKey(key string, v configfile.Value, dir string) (err error) {
	list := map[string]*[]string{"machines": &s.Machines, "servers": &s.Servers, "workers": &s.Workers}[key]
	scalar := map[string]*string{"ssh-user": &s.SSHUser, "ssh-key": &s.SSHKey, "ssh-config": &s.SSHConfig, "from": &s.From}[key]
	switch {
	case key == "settings", key == "server-settings", key == "worker-settings":
		s.sections[key], err = section(v)
	case key == vipKey:
		return s.setVIP(v)
	case key == "host-settings":
		return s.setHosts(v)
	case list != nil && (v.Err != nil || strings.Contains(strings.Join(v.Items, ""), "=")):
		return errors.New("each machine is one word, [USER@]HOST[:PORT]; its settings go under host-settings")
	case list != nil:
		if len(*list) == 0 {
			*list = v.Items
			s.machinesInFile = s.machinesInFile || key == "machines"
		}
	case scalar == nil:
		return errors.New("unknown key; the keys are machines, servers, workers, vip, ssh-user, ssh-key, ssh-config, from, settings, server-settings, worker-settings and host-settings")
	case len(v.Items) != 1:
		return errors.New("it takes one value")
	case *scalar != "":
	case key == "ssh-user":
		*scalar = input.Trim(v.Items[0])
	default:
		*scalar, err = resolve(dir, v.Items[0])
	}
	return err
}

// setVIP adds to server-settings, which parse has read already.
func (s *Spec) setVIP(v configfile.Value) error {
	switch {
	case v.Err != nil || len(v.Items) != 1:
		return errors.New("it takes one IP address")
	case merged(s.sections["settings"], s.sections["server-settings"])[vipKey] != nil:
		return errors.New("it is among the settings too: give it once")
	}
	s.sections["server-settings"] = merged(s.sections["server-settings"], layout.Settings{vipKey: v.Items})
	return nil
}

func (s *Spec) setHosts(v configfile.Value) error {
	hosts, err := v.Mapping()
	if err != nil {
		return err
	}
	for name, v := range hosts {
		if s.byHost[name], err = section(v); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func section(v configfile.Value) (layout.Settings, error) {
	values, err := v.Mapping()
	if err != nil {
		return nil, err
	}
	for key := range values {
		if err := checkKey(key); err != nil {
			return nil, err
		}
	}
	return layout.SettingsOf(values)
}

var flagName = regexp.MustCompile(`^[a-z][a-z0-9-]*$`)

// checkKey checks the form. Each machine's shepherd checks the name and the value.
func checkKey(key string) error {
	switch {
	case !flagName.MatchString(key):
		return fmt.Errorf("%q is not a setting: write names as shepherd --help does, without the leading --, such as data-dir", key)
	case layout.ForJoining(key):
		return fmt.Errorf("%s is set automatically: remove it", key)
	}
	return nil
}

// resolve expands ~/ and starts a relative path at dir.
func resolve(dir, path string) (string, error) {
	path = input.Trim(path)
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		home, err := os.UserHomeDir()
		return filepath.Join(home, rest), err
	}
	if path == "" || filepath.IsAbs(path) {
		return path, nil
	}
	return filepath.Abs(filepath.Join(dir, path))
}

// target is where ssh connects. An empty user or port is left to ssh's configuration.
type target struct{ user, host, port string }

var userName = regexp.MustCompile(`^(\w[\w.@-]*)?$`)

func parseTarget(text, user string) (t target, err error) {
	text, t.user = strings.TrimPrefix(input.Trim(text), "ssh://"), user
	if i := strings.LastIndex(text, "@"); i >= 0 {
		t.user, text = text[:i], text[i+1:]
	}
	switch t.host, t.port, err = input.HostPort(text); {
	case err != nil:
		return t, err
	case t.host == "" || t.host[0] == '-' || strings.ContainsAny(t.host, "*%"):
		return t, errors.New("must be [USER@]HOST[:PORT], with a host name or an IP address")
	case !userName.MatchString(t.user):
		return t, fmt.Errorf("the user name %q may have only letters, digits and . _ - @", t.user)
	case t.port == "9876":
		return t, errors.New("9876 is Shepherd's port; give the port of SSH, or none")
	}
	return t, nil
}

func (t target) same(other target) bool {
	return strings.EqualFold(t.host, other.host) && t.port == other.port
}

// hosts validates the spec and returns its machines, servers first.
func (s *Spec) hosts() (hosts []*host, err error) {
	set := layout.Settings{}
	for _, pair := range s.Set {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("--set %q: must be KEY=VALUE", pair)
		}
		if err := checkKey(key); err != nil {
			return nil, fmt.Errorf("--set: %w", err)
		}
		set[key] = append(set[key], value)
	}
	s.set = set
	if hosts, err = s.addMachines(set); err != nil {
		return nil, err
	}
	if hosts, err = s.addRole(hosts, layout.Server, "server", s.Servers, set); err != nil {
		return nil, err
	}
	if len(hosts) == 0 {
		return nil, errors.New("no servers: list machines as a,b,c, or give --servers or --file cluster.yaml. To add workers, also name a server of their cluster")
	}
	if hosts, err = s.addRole(hosts, layout.Agent, "worker", s.Workers, set); err != nil {
		return nil, err
	}
	for name, settings := range s.byHost {
		t, err := parseTarget(name, "")
		i := slices.IndexFunc(hosts, func(h *host) bool { return h.same(t) })
		if err != nil || i < 0 {
			return nil, fmt.Errorf("host-settings: %q is not among the machines, servers and workers; write it as it is written there", name)
		}
		for _, wanted := range hosts[i].wanted {
			maps.Copy(wanted, settings)
		}
		hosts[i].own = settings
	}
	for _, h := range hosts {
		for role, wanted := range h.wanted {
			dropUnused(wanted, role)
		}
	}
	return hosts, checkVIPText(hosts)
}

func (s *Spec) addRole(hosts []*host, role layout.Role, noun string, lists []string, set layout.Settings) ([]*host, error) {
	items, err := input.List(strings.Join(lists, ","))
	if err != nil {
		return nil, fmt.Errorf("%ss: %w", noun, err)
	}
	for _, item := range items {
		if len(strings.Fields(item)) > 1 || strings.Contains(item, ";") {
			return nil, fmt.Errorf("%ss: %q: separate machines with commas", noun, item)
		}
		t, err := parseTarget(item, s.SSHUser)
		if err != nil {
			return nil, fmt.Errorf("%ss: %q: %w", noun, item, err)
		}
		i := slices.IndexFunc(hosts, func(h *host) bool { return h.same(t) })
		if i < 0 {
			i, hosts = len(hosts), append(hosts, &host{target: t, label: item, wanted: map[layout.Role]layout.Settings{}})
		}
		if hosts[i].wanted[role] != nil {
			return nil, fmt.Errorf("%ss: %s is listed twice: list it once", noun, item)
		}
		hosts[i].wanted[role] = s.roleSettings(role, set)
	}
	return hosts, nil
}

func (s *Spec) roleSettings(role layout.Role, set layout.Settings) layout.Settings {
	return merged(setting.Inherited(s.sections["server-settings"], layout.Agent), s.sections["settings"], s.sections[sectionOf[role]], set)
}

// settingsFor are those that a machine would get if it were listed for the role.
func (s *Spec) settingsFor(t target, role layout.Role) layout.Settings {
	wanted := s.roleSettings(role, s.set)
	for name, own := range s.byHost {
		if other, err := parseTarget(name, ""); err == nil && t.same(other) { // hosts has refused invalid names
			maps.Copy(wanted, own)
		}
	}
	dropUnused(wanted, role)
	return wanted
}

// merged lets later layers win.
func merged(layers ...layout.Settings) layout.Settings {
	all := layout.Settings{}
	for _, layer := range layers {
		maps.Copy(all, layer)
	}
	return all
}
