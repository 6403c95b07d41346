package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
)

// A pod's mount stays with its directory when a copy takes that directory's path. The pod then writes to
// the hidden original, and its next start would get the outdated copy. Only the operator knows which of
// the two is wanted. So the pod keeps running, and the original gets a mount that outlives the pod. The
// copy gets a mark, which keeps other pods off it while the volume has no record. None of this needs a server.

// usesDir, beside a pod's volumes, has a link from the name of each local one to that of its PersistentVolume.
const usesDir = ".local"

// localUse is a pod's mount of a local volume.
type localUse struct {
	volume string // the PersistentVolume
	mount  string
}

func (u localUse) record() error {
	return link(u.volume, useLink(u.mount))
}

func useLink(mount string) string {
	return filepath.Join(filepath.Dir(mount), usesDir, filepath.Base(mount))
}

// useAt reports whether a local volume is mounted at a path.
func useAt(mount string) (localUse, bool) {
	volume, err := os.Readlink(useLink(mount))
	return localUse{volume, mount}, err == nil && isMount(mount)
}

// localLinks returns the uses of one pod, or with "*" those of all pods. Some may not be mounted yet.
func (s *LocalStore) localLinks(uid string) (uses []localUse) {
	links, _ := fs.Glob(os.DirFS(s.cfg.RunDir), uid+"/"+usesDir+"/*") // only a malformed pattern fails
	for _, name := range links {
		pod, _, _ := strings.Cut(name, "/")
		mount := filepath.Join(s.cfg.RunDir, pod, filepath.Base(name))
		if volume, err := os.Readlink(useLink(mount)); err == nil {
			uses = append(uses, localUse{volume, mount})
		}
	}
	return uses
}

// localUses is localLinks for those that are mounted.
func (s *LocalStore) localUses(uid string) []localUse {
	return slices.DeleteFunc(s.localLinks(uid), func(u localUse) bool { return !isMount(u.mount) })
}

func (s *LocalStore) usesOf(volume string) []localUse {
	return slices.DeleteFunc(s.localLinks("*"), func(u localUse) bool { return u.volume != volume || !isMount(u.mount) })
}

// isClaimed reports whether a pod has a mount of the volume, or is about to get one.
func (s *LocalStore) isClaimed(volume string) bool {
	return slices.ContainsFunc(s.localLinks("*"), func(u localUse) bool { return u.volume == volume })
}

// adoptUses checks the pods that run already. Those of v0.5.0 have no links, but the mount table names
// their directories.
func (s *LocalStore) adoptUses() error {
	all, err := mounts.Below(s.cfg.RunDir)
	if err != nil {
		return err
	}
	runDir := mounts.Resolve(s.cfg.RunDir)
	for _, mount := range all {
		volume := filepath.Base(strings.TrimSuffix(mount.Root, "//deleted"))
		if filepath.Dir(filepath.Dir(mount.Point)) != runDir || !strings.HasPrefix(volume, "pvc-") {
			continue
		}
		_, absent := os.Lstat(filepath.Join(s.cfg.LocalDir, volume))
		if absent == nil || strings.Contains(mount.Root, "/"+filepath.Base(s.cfg.LocalDir)+"/"+volume) {
			err = errors.Join(err, localUse{volume, mount.Point}.record())
		}
	}
	return errors.Join(err, s.adoptUsesByInode(runDir), s.keepOriginals("*"))
}

// adoptUsesByInode finds the pods of a volume that has a disk of its own, where its directory has another name.
func (s *LocalStore) adoptUsesByInode(runDir string) error {
	volumes, err := os.ReadDir(s.cfg.LocalDir)
	if isAbsent(err) {
		return nil
	}
	for _, volume := range volumes {
		name := volume.Name()
		if checkName(name) != nil {
			continue
		}
		showing, failed := mounts.Showing(filepath.Join(s.cfg.LocalDir, name), s.cfg.RunDir)
		if !isAbsent(failed) {
			err = errors.Join(err, failed)
		}
		for _, mount := range showing {
			if filepath.Dir(filepath.Dir(mount.Point)) == runDir {
				err = errors.Join(err, localUse{name, mount.Point}.record())
			}
		}
	}
	return err
}

// keepOriginals is keepOriginalLocked for the mounts of one pod, or with "*" those of all pods.
func (s *LocalStore) keepOriginals(uid string) (err error) {
	for _, use := range s.localUses(uid) {
		s.mu.Lock()
		err = errors.Join(err, s.keepOriginalLocked(use))
		s.mu.Unlock()
	}
	return err
}

// keepOriginalLocked does nothing unless another directory has the path of the mounted one.
func (s *LocalStore) keepOriginalLocked(use localUse) error {
	path := filepath.Join(s.cfg.LocalDir, use.volume)
	if _, err := os.Stat(path); isAbsent(err) || isSameDir(path, use.mount) {
		return nil
	}
	if kept := s.originalPath(use.volume); !isMount(kept) && !isDeleted(use.mount) {
		if err := bind(use.mount, kept); err != nil {
			return err
		}
	}
	s.warnOfStamp(use.volume, s.unstampClone(use, path))
	if _, err := os.Lstat(s.markPath(use.volume)); !isAbsent(err) {
		return err
	}
	// The mark is empty, so that it fits on a full disk.
	return atomicfile.Save(s.markPath(use.volume), nil, 0o600)
}

// addUsesLocked adds what the mounts of pods say about a directory.
func (s *LocalStore) addUsesLocked(in *inspection) error {
	kept := s.originalPath(in.volume)
	if isSameDir(in.path, kept) { // the original is back
		if err := s.forgetOriginal(in.volume); err != nil {
			return err
		}
	}
	for _, use := range s.usesOf(in.volume) {
		if err := s.keepOriginalLocked(use); err != nil {
			return err
		}
		if isSameDir(in.path, use.mount) {
			in.facts.InUse = true
		} else {
			in.facts.OtherInUse = true
		}
	}
	in.facts.Claimed = s.isClaimed(in.volume)
	in.facts.OtherKept = isMount(kept) && !isDeleted(kept)
	_, err := os.Lstat(s.markPath(in.volume))
	in.facts.Marked = err == nil
	if isAbsent(err) {
		return nil
	}
	return err
}

// forgetOriginal leaves the original's files where they are.
func (s *LocalStore) forgetOriginal(volume string) error {
	if kept := s.originalPath(volume); isMount(kept) {
		if err := unmountBelow(kept); err != nil {
			return err
		}
	}
	for _, path := range []string{s.originalPath(volume), s.markPath(volume)} {
		if err := removeIfPresent(path); err != nil {
			return err
		}
	}
	return nil
}

// removeIfPresent looks first, because a read-only disk refuses even the removal of a missing file.
func removeIfPresent(path string) error {
	if _, err := os.Lstat(path); isAbsent(err) {
		return nil
	}
	return os.Remove(path)
}

func (s *LocalStore) originalsDir() string { return s.cfg.RunDir + "-originals" }

func (s *LocalStore) originalPath(volume string) string {
	return filepath.Join(s.originalsDir(), volume)
}

// markPath is beside the copy, so the mark goes when the copy's disk is unmounted.
func (s *LocalStore) markPath(volume string) string {
	return filepath.Join(s.cfg.LocalDir, ".diverged", volume)
}

func isSameDir(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}

func isDeleted(mount string) bool {
	var st unix.Stat_t
	return unix.Stat(mount, &st) == nil && st.Nlink == 0
}
