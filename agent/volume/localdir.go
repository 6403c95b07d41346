package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/base/datadir"
)

// LocalDir is often a disk of its own. While that is not mounted, a new volume would be made on the wrong disk,
// and a deleted one would count as erased. So another directory must have all volumes. If the previous disk
// is not mounted, it must also have one that is proven to be current, which a hidden original has not.

// localDirFile, in the held data directory, has a localDirRecord.
const localDirFile = "agent/local-volumes.json"

var (
	errOtherLocalDir = errors.New("its disk may not be mounted")
	// errLocalDiskLost is for a directory that has the names of all volumes.
	errLocalDiskLost = fmt.Errorf("%w", errOtherLocalDir)
)

// localDirRecord is how LocalDir looked when it was last accepted.
type localDirRecord struct {
	Identity string   `json:"identity"` // file system and inode; "" if it does not exist
	Volumes  []string `json:"volumes"`
	// Mount is empty until a volume in this directory was found to be current.
	Mount volumedir.Mount `json:"mount,omitzero"`
}

func describeLocalDir(path string) (r localDirRecord, err error) {
	dir, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return r, err
	}
	defer dir.Close() // read-only
	var stat unix.Stat_t
	var disk unix.Statfs_t
	names, err := dir.Readdirnames(0)
	err = errors.Join(err, unix.Fstat(int(dir.Fd()), &stat), unix.Fstatfs(int(dir.Fd()), &disk))
	r.Identity = fmt.Sprint(disk.Fsid.Val, stat.Ino)
	r.Volumes = slices.DeleteFunc(names, func(name string) bool { return checkName(name) != nil || name == "lost+found" })
	slices.Sort(r.Volumes)
	return r, err
}

func mountOfLocalDir(path string) (volumedir.Mount, error) {
	dir, err := os.Open(path)
	if err != nil {
		return volumedir.Mount{}, err
	}
	defer dir.Close() // read-only
	return volumedir.MountOf(dir)
}

// objectTo returns why another directory must not take the place of the recorded one, and a volume at stake.
func (r localDirRecord) objectTo(other localDirRecord, proven bool) (volume string, cause error) {
	for _, name := range r.Volumes {
		if !slices.Contains(other.Volumes, name) {
			return name, errOtherLocalDir
		}
	}
	if !proven && len(r.Volumes) > 0 && r.Mount.IsLost() {
		return r.Volumes[0], errLocalDiskLost
	}
	return "", nil
}

// disk names what the operator must mount.
func (r localDirRecord) disk() string {
	if !r.Mount.IsLost() {
		return "it"
	}
	return r.Mount.Source + " on " + r.Mount.Point
}

// checkLocalDir fails if LocalDir is not the directory that has the volumes, and otherwise records it.
func (s *LocalStore) checkLocalDir() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checkLocalDirLocked(false)
}

// checkLocalDirLocked is told whether a volume in LocalDir is current, or has an operator's consent.
func (s *LocalStore) checkLocalDirLocked(proven bool) error {
	if s.cfg.Held == nil {
		return nil
	}
	now, err := describeLocalDir(s.cfg.LocalDir)
	if err = errors.Join(err, s.cfg.Held.Check()); err != nil {
		return err
	}
	path := filepath.Join(s.cfg.Held.Path(), localDirFile)
	var before localDirRecord
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &before)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("the record of the local volumes is unreadable and starts anew", "file", path, "error", err)
	}
	if now.Identity == before.Identity {
		now.Mount = before.Mount
	} else if name, cause := before.objectTo(now, proven); cause != nil {
		return fmt.Errorf("%s is not the directory that had volume %s: %w. Mount %s, or remove %s if the volumes are lost",
			s.cfg.LocalDir, name, cause, before.disk(), datadir.Display(path))
	}
	if proven && now.Identity != "" && now.Mount.Point == "" {
		if now.Mount, err = mountOfLocalDir(s.cfg.LocalDir); err != nil {
			s.cfg.Logger.Warn("cannot find the disk of the local volumes", "error", err)
		}
	}
	if now.Identity == before.Identity && now.Mount == before.Mount && slices.Equal(now.Volumes, before.Volumes) {
		return nil
	}
	text, err = json.Marshal(now)
	if err == nil {
		err = atomicfile.Save(path, text, 0o600)
	}
	if err != nil { // a full disk must not prevent the removal of a volume
		s.cfg.Logger.Warn("cannot record the local volumes, so a missing disk may go unnoticed", "error", err)
	}
	return nil
}
