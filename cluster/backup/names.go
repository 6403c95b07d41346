package backup

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

// stamp is how a scheduled backup's name tells its time, in UTC.
const stamp = "20060102T150405Z"

// namePrefix begins the name of each scheduled backup.
const namePrefix = "shepherd-"

// fileName matches the names that scheduled backups get, and those of files
// that were begun: the cluster's ID, the time, the revision.
var fileName = regexp.MustCompile(`^(\.?)shepherd-([a-z0-9-]+)-(\d{8}T\d{6}Z)-(\d{1,20})\.backup(\..+|\d+)?$`)

// savedBackup is a scheduled backup, as its file's name tells.
type savedBackup struct {
	name     string
	cluster  string
	made     time.Time
	revision uint64
	size     int64
	begun    bool // not finished: it is being written, or its writer has ended
}

func (b savedBackup) epoch() uint64 { return b.revision >> fsm.EpochBits }

func nameOf(h Header) string {
	return fmt.Sprintf("shepherd-%s-%s-%d.backup", h.ClusterID, h.Created.UTC().Format(stamp), h.Revision)
}

// parseName returns false for a file that no schedule has made.
func parseName(name string) (savedBackup, bool) {
	m := fileName.FindStringSubmatch(name)
	if m == nil || (m[1] == "") != (m[5] == "") {
		return savedBackup{}, false
	}
	made, err := time.Parse(stamp, m[3])
	if err != nil {
		return savedBackup{}, false
	}
	revision, err := strconv.ParseUint(m[4], 10, 64)
	if err != nil {
		return savedBackup{}, false
	}
	return savedBackup{name: name, cluster: m[2], made: made, revision: revision, begun: m[1] != ""}, true
}

// IsName reports whether text is the name of a scheduled backup, without a directory.
func IsName(text string) bool {
	b, ok := parseName(text)
	return ok && !b.begun
}

// latestFirst returns the backups by time, the latest first. It leaves out those from the
// future: a clock was wrong then, and they would keep new ones from being made.
func latestFirst(now time.Time, saved []savedBackup) []savedBackup {
	saved = slices.DeleteFunc(slices.Clone(saved), func(b savedBackup) bool { return b.made.After(now) })
	slices.SortFunc(saved, func(a, b savedBackup) int { return cmp.Or(b.made.Compare(a.made), cmp.Compare(b.revision, a.revision)) })
	return saved
}

// abandonedAfter is the age at which a backup that was begun and not finished is
// nobody's any more.
const abandonedAfter = 24 * time.Hour

// toPrune names what may be removed once the backup latest is good: the other good ones that
// keep does not select, and what was begun long before and never finished.
func toPrune(latest savedBackup, keep Keep, good, begun []savedBackup) (names []string) {
	selection := keep.Select()
	selection.Keeps(latest.made)
	for _, b := range newestOthers(latest, good) {
		if !selection.Keeps(b.made) {
			names = append(names, b.name)
		}
	}
	for _, b := range begun {
		if latest.made.Sub(b.made) > abandonedAfter {
			names = append(names, b.name)
		}
	}
	return names
}

// newestOthers returns the backups that latest supersedes, the newest first.
//
// Invariant: no backup is removed in favour of an older state. The revision says which is newer, as no
// clock moves it back. latest may be older than others: after a clock was set back, a read has
// failed, or the servers were rolled back.
func newestOthers(latest savedBackup, saved []savedBackup) []savedBackup {
	saved = slices.DeleteFunc(slices.Clone(saved), func(b savedBackup) bool { return b.name == latest.name || b.revision > latest.revision })
	slices.SortFunc(saved, func(a, b savedBackup) int {
		return cmp.Or(cmp.Compare(b.revision, a.revision), b.made.Compare(a.made))
	})
	return saved
}
