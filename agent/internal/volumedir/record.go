// Package volumedir decides whether a directory has the last writes of a local volume. It never looks at the
// volume's files. Three things tell directories apart:
//
//   - The record says which directory is the volume, and since when. The cluster keeps it, where no disk can hide
//     it. It changes before a pod starts, and after the last pod has ended.
//   - The stamp is the same record in an extended attribute of the directory. It is written first. A cloned disk
//     has the directory's ID, but its stamp falls behind. A restored cluster has a record that is behind the stamp.
//   - The seal is a modification time that the directory gets when its last pod has ended. Each use has another.
//     cp -a, tar and rsync -a read that time before the files, and keep it. So a copy has the seal only if it
//     began after the last write, however often it was copied since.
//
// [Facts] has the decisions, which are pure. [Dir] reads and writes a directory.
package volumedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"time"
)

// ID identifies a directory across reboots. A part is empty if the system does not report it.
type ID struct {
	FileSystem string `json:"fileSystem,omitempty"`
	// Inode is its number with its birth time or generation, because numbers are reused.
	Inode string `json:"inode,omitempty"`
	// Hardware is the disk's serial number or the like. Only this part differs on a cloned disk.
	Hardware string `json:"hardware,omitempty"`
}

// Matches reports whether nothing tells two directories apart.
func (id ID) Matches(other ID) bool {
	if id.Hardware == "" || other.Hardware == "" {
		id.Hardware = other.Hardware
	}
	return id == other
}

// Mount names a disk for an operator.
type Mount struct {
	// Source is as findmnt shows it: a device, and for a bind mount the directory in brackets.
	Source string `json:"source"`
	Point  string `json:"point"`
}

// Record says which directory is a volume. Its JSON is a stored format.
type Record struct {
	Volume string `json:"volume"`
	ID     ID     `json:"id"`
	// Mount is where an operator finds the directory.
	Mount Mount `json:"mount"`
	// Since is when the latest use began, in Unix nanoseconds. It grows with each use, whatever the clock does.
	Since int64 `json:"since"`
	// Ended says that the use is over.
	Ended bool `json:"ended,omitempty"`
	// Stamped is false if the disk did not take the stamp, because it was full or read-only.
	Stamped bool `json:"stamped,omitempty"`
	// Superseded marks the stamp of an original. The other fields then describe the copy that has become the volume.
	Superseded bool `json:"superseded,omitempty"`
}

// Parse reads what [Record.String] wrote. It returns nil for an empty text.
func Parse(text string) (*Record, error) {
	if text == "" {
		return nil, nil
	}
	r := &Record{}
	if err := json.Unmarshal([]byte(text), r); err != nil {
		return nil, err
	}
	if r.Volume == "" || r.Since <= 0 {
		return nil, errors.New("it lacks the volume or the time")
	}
	return r, nil
}

func (r Record) String() string {
	text, _ := json.Marshal(r) // it has only strings, numbers and booleans
	return string(text)
}

// before reports whether r is an earlier state of the volume than other.
func (r Record) before(other Record) bool {
	if r.Since != other.Since {
		return r.Since < other.Since
	}
	return !r.Ended && other.Ended
}

// sealRange is about 12 days, in seconds. Two uses get the same seal once in that many times.
const sealRange = 1 << 20

// seal returns the modification time that proves the end of this use. It is a whole second, because tar keeps
// no more, and in the past, because tar warns of the future. The formula is a stored format.
func (r Record) seal() time.Time {
	hash := fnv.New32a()
	_, _ = fmt.Fprint(hash, r.Since) // a hash takes every write
	age := 1 + int64(hash.Sum32()%sealRange)
	return time.Unix(r.Since/int64(time.Second)-age, 0)
}
