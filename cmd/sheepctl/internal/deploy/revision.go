package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// A cluster file names the revision of the description on which it is based.
//
//	the same   it is applied, and gets the new revision
//	older      it is refused, unless it changes nothing
//	none       it is applied and gets a revision, but removes no address without consent
//	newer      as with none: the cluster was restored or created anew
//
// If a machine has changed without a new revision, a file with the same revision counts as one with none.

// addressKeys are the settings on whose addresses clients and DNS records depend.
var addressKeys = []string{vipKey, "api-address", "load-balancer-range", "tls-san"}

func (r *run) fileIsOlder() bool {
	return r.described != nil && r.revision > 0 && r.revision < r.described.Revision
}

// refuseOlderFile is for a command that is about to apply the file's settings.
func (r *run) refuseOlderFile() error {
	if !r.fileIsOlder() {
		return nil
	}
	return fmt.Errorf("conflict: %s has revision %d, but the cluster has changed since, and has revision %d (%s).\n"+
		"Print the current file with `sheepctl cluster describe`, and make your change there. Or copy what is new into %[1]s, and set its cluster revision to %[3]d",
		r.file, r.revision, r.described.Revision, printable(r.described.LastChange()))
}

// checkRevision refuses an older file that would change something.
func (u *up) checkRevision(ctx context.Context) error {
	changes := len(u.restarting())+len(u.services(missing)) > 0
	if !u.describedRead && changes && u.cluster.Leader != "" { // the servers were stopped at first
		if err := u.readDescription(ctx); err != nil {
			return err
		}
	}
	if !changes {
		return nil
	}
	return u.refuseOlderFile()
}

// planRemovals warns before a setting is removed.
func (u *up) planRemovals(context.Context) error {
	file := clusterFile{name: u.file, revision: u.revision, current: u.fileCurrent}
	u.show(planRemovedSettings(u.changes, file, u.described, u.Interactive))
	return nil
}

// adoptFile notes that the cluster now has what the file says. An older file must also lack nothing.
func (u *up) adoptFile() {
	if !u.fileIsOlder() {
		if u.fileCurrent = u.hasFile(); u.fileCurrent {
			u.notes.Sections = map[layout.Role]layout.Settings{
				layout.Server: u.roleSettings(layout.Server, nil), layout.Agent: u.roleSettings(layout.Agent, nil)}
		}
		return
	}
	lacking := slices.ContainsFunc(u.described.Machines, func(m description.Machine) bool {
		for role, d := range m.Services {
			if len(u.services(func(s *service) bool { return listed(s) && s.role == role && s.name() == d.Name })) == 0 {
				return true
			}
		}
		return false
	})
	if u.fileCurrent = !lacking && !u.keepsSettings; !u.fileCurrent {
		u.say("warning: %s has revision %d and changes nothing, but the cluster has revision %d (%s); `sheepctl cluster describe` prints the current file",
			u.file, u.revision, u.described.Revision, u.described.LastChange())
	}
}

// updateFileRevision lets a file that was current follow the changes that its own command has made.
func (r *run) updateFileRevision() {
	revision := r.described.Revision
	if !r.fileCurrent || r.revision == revision {
		return
	}
	set, err := description.SetRevision(r.file, revision)
	switch {
	case set:
		r.say("%s now has cluster revision %d", r.file, revision)
	case r.revision > 0:
		r.say("warning: %s cannot be updated, so set its cluster revision to %d yourself", r.file, revision)
	}
	if err != nil {
		r.say("note: the cluster revision is not written: %v", err)
	}
	r.revision = revision
}

// hasDrifted reports whether the service's file has changed without a new revision: by hand, or by an
// earlier release of sheepctl.
func (r *run) hasDrifted(s *service) bool {
	m := r.described.Find(s.role, s.name())
	if !s.member() || m == nil || m.Services[s.role].Unread {
		return false
	}
	return !isDescribed(s, r.described) || !slices.Equal(m.Services[s.role].Declared, s.recordedKeys())
}

// isDescribed reports whether an earlier command has seen the service with these settings.
func isDescribed(s *service, described *description.Description) bool {
	m := described.Find(s.role, s.name())
	return m != nil && !m.Services[s.role].Unread && description.SameValues(m.Services[s.role].Settings, s.settings)
}
