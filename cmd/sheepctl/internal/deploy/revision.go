package deploy

import (
	"fmt"
	"slices"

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
