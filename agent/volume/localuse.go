package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/mounts"
	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/api/datadir"
)

// A pod's mount stays with its directory when a copy takes that directory's path. The pod then writes to
// the hidden original, and its next start would get the outdated copy. Only the operator knows which of
// the two is wanted. So the pod keeps running, the original gets a mount that outlives the pod, and the
// copy gets a mark that keeps other pods off it. None of this needs a server.

// usesDir, beside a pod's volumes, has a link from the name of each local one to that of its PersistentVolume.
const usesDir = ".local"

var errDiverged = errors.New("was replaced while a pod used it, so it may lack that pod's last writes")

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

// localUses returns the mounts of one pod, or with "*" those of all pods.
func (m *Manager) localUses(uid string) (uses []localUse) {
	links, _ := fs.Glob(os.DirFS(m.cfg.RunDir), uid+"/"+usesDir+"/*") // only a malformed pattern fails
	for _, name := range links {
		pod, _, _ := strings.Cut(name, "/")
		if use, found := useAt(filepath.Join(m.memoryDir(pod), filepath.Base(name))); found {
			uses = append(uses, use)
		}
	}
	return uses
}

func (m *Manager) usesOf(volume string) []localUse {
	return slices.DeleteFunc(m.localUses("*"), func(u localUse) bool { return u.volume != volume })
}

// adoptUses checks the pods that run already. Those of v0.5.0 have no links, but the mount table names
// their directories.
func (m *Manager) adoptUses() error {
	all, err := mounts.Below(m.cfg.RunDir)
	if err != nil {
		return err
	}
	runDir := mounts.Resolve(m.cfg.RunDir)
	for _, mount := range all {
		volume := filepath.Base(strings.TrimSuffix(mount.Root, "//deleted"))
		if filepath.Dir(filepath.Dir(mount.Point)) != runDir || !strings.HasPrefix(volume, "pvc-") {
			continue
		}
		_, absent := os.Lstat(filepath.Join(m.cfg.LocalDir, volume))
		if absent == nil || strings.Contains(mount.Root, "/"+filepath.Base(m.cfg.LocalDir)+"/"+volume) {
			err = errors.Join(err, localUse{volume, mount.Point}.record())
		}
	}
	return errors.Join(err, m.keepOriginals("*"))
}

// keepOriginals must precede the removal of a pod's mounts, which are the only evidence.
func (m *Manager) keepOriginals(uid string) (err error) {
	for _, use := range m.localUses(uid) {
		m.local.Lock()
		err = errors.Join(err, m.keepOriginalLocked(use))
		m.local.Unlock()
	}
	return err
}

// keepOriginalLocked does nothing unless another directory has the path of the mounted one.
func (m *Manager) keepOriginalLocked(use localUse) error {
	path := filepath.Join(m.cfg.LocalDir, use.volume)
	if _, err := os.Stat(path); isAbsent(err) || isSameDir(path, use.mount) {
		return nil
	}
	if kept := m.originalPath(use.volume); !isMount(kept) && !isDeleted(use.mount) {
		if err := bind(use.mount, kept); err != nil {
			return err
		}
	}
	if _, err := os.Lstat(m.markPath(use.volume)); !isAbsent(err) {
		return err
	}
	// The mark is empty, so that it fits on a full disk.
	return atomicfile.Save(m.markPath(use.volume), nil, 0o600)
}

// checkOriginalLocked returns errDiverged for a directory that has taken the place of one in use.
func (m *Manager) checkOriginalLocked(volume string) error {
	path := filepath.Join(m.cfg.LocalDir, volume)
	kept := m.originalPath(volume)
	if isSameDir(path, kept) { // the original is back
		if err := m.forgetOriginal(volume); err != nil {
			return err
		}
	}
	for _, use := range m.usesOf(volume) {
		if err := m.keepOriginalLocked(use); err != nil {
			return err
		}
	}
	shown := datadir.Display(path)
	if isMount(kept) && !isDeleted(kept) {
		return fmt.Errorf("%s %w. To keep those, scale its workload to 0, and run on the node, before any reboot or cleanup: "+
			"`cp -aT %[3]s %[1]s.new && mv -T %[1]s %[1]s.outdated && mv -T %[1]s.new %[1]s`", shown, errDiverged, kept)
	}
	_, err := os.Lstat(m.markPath(volume))
	if isAbsent(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%s %w. If you still have the original, which a mount may hide, copy it again", shown, errDiverged)
}

// forgetOriginal leaves the original's files where they are.
func (m *Manager) forgetOriginal(volume string) error {
	if err := unmountBelow(m.originalPath(volume)); err != nil {
		return err
	}
	for _, path := range []string{m.originalPath(volume), m.markPath(volume)} {
		if err := os.Remove(path); err != nil && !isAbsent(err) {
			return err
		}
	}
	return nil
}

func (m *Manager) originalsDir() string { return m.cfg.RunDir + "-originals" }

func (m *Manager) originalPath(volume string) string { return filepath.Join(m.originalsDir(), volume) }

// markPath is beside the copy, so the mark goes when the copy's disk is unmounted.
func (m *Manager) markPath(volume string) string {
	return filepath.Join(m.cfg.LocalDir, ".diverged", volume)
}

// dropStaleUse removes a stopped pod's mount of a directory that is no longer the volume, and reports that.
func (m *Manager) dropStaleUse(pod *corev1.Pod, mount string) (bool, error) {
	use, found := useAt(mount)
	if !found || isSameDir(mount, filepath.Join(m.cfg.LocalDir, use.volume)) {
		return false, nil
	}
	if err := m.keepOriginals(string(pod.UID)); err != nil {
		return false, err
	}
	return true, m.Revoke(string(pod.UID), use.volume, []string{filepath.Base(mount)})
}

// CheckRunning fails if the directory of one of the pod's local volumes was deleted. The pod must stop,
// because whatever it writes to its open files is lost.
func (m *Manager) CheckRunning(pod *corev1.Pod) error {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if ClaimName(pod, v) == "" {
			continue
		}
		if use, found := useAt(m.path(pod, v)); found && isDeleted(use.mount) {
			return fmt.Errorf("the directory of volume %s was deleted", use.volume)
		}
	}
	return nil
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
