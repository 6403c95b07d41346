package journal

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/fsm"
)

// An object shows only its field managers, such as "kubectl-patch". The leader knows the user of each command that it
// has committed, and the other servers ask it within seconds, so no write gets larger. A change keeps its field manager
// if the leader was lost before that.

const (
	// A name from a token may be long.
	maxUser = 200
	// minPruneAt spares a quiet cluster the pruning.
	minPruneAt = 1024
)

// NoteUser records who has made the changes of some objects. It is on the path of each write, so it waits for no reader.
func (j *Journal) NoteUser(user string, objects []*fsm.Object) {
	user = input.Clip(access.ShortName(user), maxUser)
	j.notedMu.Lock()
	defer j.notedMu.Unlock()
	for _, o := range objects {
		if _, matters := pageOf(o.Key); matters {
			j.noted[o.Modified] = user
		}
	}
}

// takeUsersLocked moves what NoteUser has recorded to the memory.
func (j *Journal) takeUsersLocked() {
	j.notedMu.Lock()
	maps.Copy(j.memory.users, j.noted)
	clear(j.noted)
	j.notedMu.Unlock()
	j.pruneUsersLocked()
}

// Users returns what another server passes to AddUsers, for the changes after a revision.
func (j *Journal) Users(after uint64) map[uint64]string {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.catchUpLocked()
	users := map[uint64]string{}
	for revision := range j.memory.revisions() {
		if user := j.memory.users[revision]; user != "" && revision > after {
			users[revision] = user
		}
	}
	return users
}

// AddUsers takes the leader's Users.
func (j *Journal) AddUsers(users map[uint64]string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	maps.Copy(j.memory.users, users)
	j.pruneUsersLocked()
}

// LacksUsers reports whether a change after a revision has no user. It also returns the last revision that was read.
func (j *Journal) LacksUsers(after uint64) (lacks bool, position uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.position <= after {
		return false, j.position
	}
	for revision := range j.memory.revisions() {
		lacks = lacks || (revision > after && j.memory.users[revision] == "")
	}
	return lacks, j.position
}

// pruneUsersLocked keeps the users of the listed changes, and of those that are not read yet.
func (j *Journal) pruneUsersLocked() {
	if len(j.memory.users) < max(j.pruneAt, minPruneAt) {
		return
	}
	listed := map[uint64]bool{}
	for revision := range j.memory.revisions() {
		listed[revision] = true
	}
	maps.DeleteFunc(j.memory.users, func(revision uint64, _ string) bool { return revision <= j.position && !listed[revision] })
	j.pruneAt = 2 * max(len(j.memory.users), len(listed))
}

func (m *memory) revisions() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for _, p := range m.pages {
			for i := range p.changes {
				if !yield(p.changes[i].Revision) {
					return
				}
			}
		}
	}
}

func (m *memory) withUsers(changes []findings.Lead) []findings.Lead {
	changes = slices.Clone(changes)
	for i := range changes {
		changes[i].By = cmp.Or(m.users[changes[i].Revision], changes[i].By)
	}
	return changes
}
