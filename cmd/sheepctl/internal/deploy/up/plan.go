package up

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// settingsPlan says how the services that have joined differ from the cluster file.
type settingsPlan struct {
	dialogue.Plan
	changes []*change
	// keepsSettings says that a machine has settings that the cluster file lacks.
	keepsSettings bool
}

// planSettings compares each machine's file with the cluster file. Without one, only the VIP can change.
func planSettings(hosts machine.Fleet, spec *clusterfile.Spec, described *description.Description, hasFile bool) (p settingsPlan, err error) {
	compare := func(s *machine.Service) (*change, error) { return planChange(s, spec.Declared(s), described) }
	if !hasFile {
		compare = planVIPChange
	}
	var all []*change
	for _, s := range hosts.Services(func(s *machine.Service) bool { return machine.Listed(s) && s.Member() }) {
		wanted, declared := s.Host.Wanted[s.Role], spec.Declared(s)
		if keys := slices.DeleteFunc(wanted.Keys(), func(key string) bool {
			_, inFile := declared[key]
			return inFile || key == machine.VIPKey || !machine.Differs(s.Settings, wanted, key)
		}); len(keys) > 0 {
			p.SayOf(s.Host.Label, "warning: not applied: %s; --set is for new machines. To change a setting, put it into a cluster file and give -f FILE", strings.Join(keys, ", "))
		}
		c, err := compare(s)
		if err != nil {
			return p, fmt.Errorf("%s: %s: %w", s.Host.Label, s.Role.Config(), err)
		}
		if c == nil {
			continue
		}
		for _, line := range c.describe() {
			p.SayOf(s.Host.Label, "%s", line)
		}
		all = append(all, c)
		p.keepsSettings = p.keepsSettings || len(c.kept) > 0
	}
	var errs []error
	for _, c := range all {
		errs = append(errs, c.refusals(all))
		if c.restarts() || c.newText != c.oldText && c.oldText != "" {
			p.changes = append(p.changes, c)
		}
	}
	return p, errors.Join(errs...)
}

// planServerRestarts refuses a file that describes a part of the cluster. It would take settings
// from the servers that it lists, and make them disagree with the others.
func planServerRestarts(hosts machine.Fleet, members []wire.Member, hasFile bool) (p dialogue.Plan, err error) {
	for _, m := range members {
		switch {
		case len(hosts.Services(func(s *machine.Service) bool { return machine.Listed(s) && s.Joined.ID == m.ID })) > 0:
		case hasFile:
			return nil, fmt.Errorf("server %s is not listed: a file that changes the settings of servers must list them all. To only add machines, give --servers and --workers without a file", m.Name)
		default:
			return nil, fmt.Errorf("server %s is not listed: the VIP is a setting of all servers, so list them all", m.Name)
		}
	}
	if n := len(members); n < 3 {
		p.Say("warning: with %d server(s), the API is unavailable while one restarts", n)
	}
	return p, nil
}

// clusterFile is what tells the age of the user's file.
type clusterFile struct {
	name     string
	revision int64 // 0 if it names none
	current  bool  // it has the changes of all other commands
}

// planRemovedSettings warns before a setting is removed. Scripts need --yes only if a file of unknown age
// removes an address, or if the description has never had the setting.
func planRemovedSettings(changes []*change, file clusterFile, described *description.Description, interactive bool) (p dialogue.Plan) {
	var removed, doubtful []string
	for _, c := range changes {
		m := described.Find(c.Role, c.Name())
		unread := file.revision > 0 && m != nil && m.Services[c.Role].Unread // a printed file cannot have its settings
		for _, key := range c.keys {
			_, inFile := c.next[key]
			if c.old.Get(key) == "" || c.next.Get(key) != "" {
				continue
			}
			text := key + ": " + shown(c.old, key)
			removed = append(removed, text)
			if !inFile && (unread || !file.current && slices.Contains(session.AddressKeys, key)) {
				doubtful = append(doubtful, text)
			}
		}
	}
	list := func(items []string) string {
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(items))), "; ")
	}
	if len(doubtful) > 0 {
		p.Cost("%s would remove %s. The file may be older than that; `sheepctl cluster describe -f %[1]s` prints what the machines have", file.name, list(doubtful))
	}
	if len(removed) > len(doubtful) && interactive {
		p.Cost("these settings will be removed: %s", list(removed))
	}
	return p
}

// planNewVIP returns the VIP that the cluster is to get, and the one that it gives up. Either may be invalid.
func planNewVIP(first *machine.Service, changes []*change) (p dialogue.Plan, next, former netip.Addr) {
	if !first.Member() {
		next = access.VIPOf(machine.Merged(first.Kept, first.Host.Wanted[layout.Server]))
	}
	for _, c := range changes {
		if slices.Contains(c.keys, machine.VIPKey) {
			next = access.VIPOf(c.next)
			former = cmp.Or(access.VIPOf(c.old), former)
		}
	}
	if !next.IsValid() && former.IsValid() {
		p.Say("warning: kubeconfigs that name %s will stop working. The sites keep that address until you run `sheepctl delete service %s -n %s`", former, wire.IngressService, wire.IngressNamespace)
	}
	return p, next, former
}
