package deploy

import (
	"context"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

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
