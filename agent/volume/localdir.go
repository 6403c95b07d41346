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

	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/api/datadir"
)

// LocalDir is often a disk of its own. While that is not mounted, a pod would get an empty volume,
// and a deleted volume would count as erased. So a missing volume is believed only in the directory
// that had it. Another directory is accepted once it has all volumes, as after a move to a new disk.

// localDirFile, in the held data directory, has a localDirRecord.
const localDirFile = "agent/local-volumes.json"

var errOtherLocalDir = errors.New("its disk may not be mounted")

// localDirRecord is how LocalDir looked when it was last accepted.
type localDirRecord struct {
	Identity string   `json:"identity"` // file system and inode; "" if it does not exist
	Volumes  []string `json:"volumes"`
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

// checkLocalDir fails if LocalDir is not the directory that has the volumes, and otherwise records it.
func (m *Manager) checkLocalDir() error {
	m.local.Lock()
	defer m.local.Unlock()
	return m.checkLocalDirLocked()
}

func (m *Manager) checkLocalDirLocked() error {
	if m.cfg.Held == nil {
		return nil
	}
	now, err := describeLocalDir(m.cfg.LocalDir)
	if err = errors.Join(err, m.cfg.Held.Check()); err != nil {
		return err
	}
	path := filepath.Join(m.cfg.Held.Path(), localDirFile)
	var before localDirRecord
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &before)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.cfg.Logger.Warn("the record of the local volumes is unreadable and starts anew", "file", path, "error", err)
	}
	for _, name := range before.Volumes {
		if now.Identity != before.Identity && !slices.Contains(now.Volumes, name) {
			return fmt.Errorf("%s is not the directory that had volume %s: %w. Mount it, or remove %s if the volumes are lost",
				m.cfg.LocalDir, name, errOtherLocalDir, datadir.Display(path))
		}
	}
	if now.Identity == before.Identity && slices.Equal(now.Volumes, before.Volumes) {
		return nil
	}
	text, err = json.Marshal(now)
	if err == nil {
		err = atomicfile.Save(path, text, 0o600)
	}
	if err != nil { // a full disk must not prevent the removal of a volume
		m.cfg.Logger.Warn("cannot record the local volumes, so a missing disk may go unnoticed", "error", err)
	}
	return nil
}
