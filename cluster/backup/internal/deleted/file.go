package deleted

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
)

const (
	stamp = "20060102T150405Z"
	// maxFiles keeps a listing quick.
	maxFiles = 2000
	// blockSize is the least space that a file takes.
	blockSize = 4096
)

var fileName = regexp.MustCompile(`^deleted\.([a-z0-9-]+)\.([a-z0-9-]+)\.(\d{8}T\d{6}Z)\.(\d{1,20})\.(\d{1,9})s$`)

// File describes a State. Its name has all fields but Size, and is the same on every server.
type File struct {
	Namespace, Cluster string
	// Time is that of the deletion. Revision is the last one before it.
	Time     time.Time
	Revision uint64
	// Lifetime is how long the namespace has existed.
	Lifetime time.Duration
	Size     int64
}

// Name is that of the file.
func (f File) Name() string {
	const longest = 999_999_999 // seconds; a wrong clock must not give a name that ParseName refuses
	seconds := min(max(0, int64(f.Lifetime/time.Second)), longest)
	return fmt.Sprintf("deleted.%s.%s.%s.%d.%ds", f.Namespace, f.Cluster, f.Time.UTC().Format(stamp), f.Revision, seconds)
}

// ParseName returns false for any name that File.Name does not give.
func ParseName(name string) (File, bool) {
	m := fileName.FindStringSubmatch(name)
	if m == nil {
		return File{}, false
	}
	at, errTime := time.Parse(stamp, m[3])
	revision, errRevision := strconv.ParseUint(m[4], 10, 64)
	seconds, errSeconds := strconv.Atoi(m[5])
	f := File{Namespace: m[1], Cluster: m[2], Time: at, Revision: revision, Lifetime: time.Duration(seconds) * time.Second}
	return f, cmp.Or(errTime, errRevision, errSeconds) == nil && f.Name() == name
}

// Surplus returns the files that have expired, and those that must go for the rest to fit into some bytes. age returns
// how long ago a time was. The newest file stays, whatever its size.
//
// A file gives way the sooner, the more of its namespace's lifetime has passed since the deletion. So the namespaces
// of a CI system push out each other, and no namespace that was in use for longer.
// The last file of a name counts with the longest lifetime of that name, so a restore never finds only an earlier one.
func Surplus(files []File, age func(time.Time) time.Duration, space int64) (surplus []File) {
	var kept []File
	var used int64
	var newest uint64
	last, longest := map[string]uint64{}, map[string]time.Duration{} // by namespace
	for _, f := range files {
		if age(f.Time) > deletedvolume.Retention {
			surplus = append(surplus, f)
			continue
		}
		kept = append(kept, f)
		used += max(f.Size, blockSize)
		newest = max(newest, f.Revision)
		last[f.Namespace] = max(last[f.Namespace], f.Revision)
		longest[f.Namespace] = max(longest[f.Namespace], f.Lifetime)
	}
	staleness := func(f File) float64 {
		if f.Revision == last[f.Namespace] {
			f.Lifetime = longest[f.Namespace]
		}
		return age(f.Time).Abs().Seconds() / (max(0, f.Lifetime) + time.Second).Seconds()
	}
	slices.SortFunc(kept, func(a, b File) int {
		return cmp.Or(cmp.Compare(staleness(b), staleness(a)), cmp.Compare(a.Revision, b.Revision))
	})
	count := len(kept)
	for _, f := range kept {
		if used <= space && count <= maxFiles {
			break
		}
		if f.Revision != newest {
			surplus = append(surplus, f)
			used -= max(f.Size, blockSize)
			count--
		}
	}
	return surplus
}
