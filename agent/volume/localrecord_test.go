package volume

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// runningMachine has a pod that has written.
func runningMachine(t *testing.T) *machine {
	m := newMachine(t)
	m.startAgent()
	m.wantRows()
	return m
}

// moveByTheManual takes all volumes to the directory "disk", which is then mounted over the original.
func (m *machine) moveByTheManual() {
	m.t.Helper()
	m.cleanup()
	m.sh(`cp -a "$1" disk; mount --bind disk "$1"`, localPath)
	m.startAgent()
}

func (m *machine) bootWithoutTheDisk() {
	m.t.Helper()
	m.cutPower()
	m.unmount(localPath)
	m.startAgent()
}

func TestAbsentDisk(t *testing.T) {
	absent := func(t *testing.T) *machine {
		m := runningMachine(t)
		m.moveByTheManual()
		m.wantRows()
		m.bootWithoutTheDisk()
		return m
	}
	t.Run("it returns under a running agent", func(t *testing.T) {
		m := absent(t)
		m.wantWait(handover.VolumeDiverged, "/disk]", "is not mounted: mount it on "+m.cfg.LocalDir)
		m.sh(`mount --bind disk "$1"`, localPath)
		m.wantRows()
	})
	t.Run("no volume is made, restored or erased", func(t *testing.T) {
		m := absent(t)
		fresh := m.objects.bound("new", "pvc-2", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-2"}})
		fresh.Annotations = map[string]string{handover.AnnotationVolumeState: string(handover.VolumeNew)}
		if err := m.local.Sync(t.Context(), fresh); !errors.Is(err, errOtherLocalDir) {
			t.Errorf("Sync = %v", err)
		}
		if err := m.local.Remove(t.Context(), m.volume); !errors.Is(err, errOtherLocalDir) {
			t.Errorf("Remove = %v", err)
		}
		if err := m.fillWith("backup"); err == nil {
			t.Error("a restore succeeds")
		}
		if got := m.sh(`ls -A "$1"`, localPath); got != "pvc-1" {
			t.Errorf("the original has %q", got)
		}
	})
	t.Run("the original is accepted, and then the disk returns", func(t *testing.T) {
		m := absent(t)
		m.accept()
		m.rows = "row\n"
		m.wantRows()
		m.cutPower()
		m.sh(`mount --bind disk "$1"`, localPath)
		m.startAgent()
		m.wantWait(handover.VolumeDiverged, "is not the directory that pods last used")
	})
	t.Run("the record is gone", func(t *testing.T) {
		m := absent(t)
		delete(m.volume.Annotations, handover.AnnotationVolumeDirectory)
		m.wantWait(handover.VolumeDiverged, "/disk] on "+m.cfg.LocalDir)
	})
	t.Run("it is unmounted under a running pod", func(t *testing.T) {
		m := runningMachine(t)
		m.moveByTheManual()
		m.wantRows()
		m.sh(`umount -l "$1"`, localPath)
		m.addRow()
		m.stop()
		m.wantWait(handover.VolumeDiverged, "is not mounted")
		m.sh(`mount --bind disk "$1"`, localPath)
		m.wantRows()
	})
	t.Run("no pod has used the copy", func(t *testing.T) {
		m := runningMachine(t)
		m.moveByTheManual()
		m.wantState(handover.VolumeCreated)
		m.bootWithoutTheDisk()
		m.wantWait(handover.VolumeDiverged, "is not mounted")
	})
}

func TestCopyWithoutProof(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		want   handover.VolumeState
	}{
		"cp -r":               {`cp -r original "$1"`, handover.VolumeDiverged},
		"an interrupted copy": {`mkdir -p "$1/db"`, handover.VolumeDiverged},
		"an empty disk":       {`mkdir -p "$1/lost+found"`, handover.VolumeMissing},
	} {
		t.Run(name, func(t *testing.T) {
			m := runningMachine(t)
			m.cleanup()
			m.sh(`mv "$1" original; `+c.script, volumePath)
			m.startAgent()
			m.wantWait(c.want, "The volume was on the disk")
			m.accept()
			m.start(nil)
		})
	}
}

func TestChangesByHandInTheRecordedDirectory(t *testing.T) {
	m := runningMachine(t)
	m.stop()
	m.wantState(handover.VolumeCreated)
	m.sh(`touch "$1/note"`, volumePath)
	m.wantState(handover.VolumeCreated) // it renews the seal
	m.stopAgent()
	m.sh(`mv "$1" original; cp -a original "$1"`, volumePath)
	m.startAgent()
	m.wantRows()
}

func TestSecondPodKeepsTheVolumeInUse(t *testing.T) {
	m := runningMachine(t)
	second := podWith(claimVolume("data"))
	second.UID = "uid-2"
	m.apiError = errors.New("the record is right, so nothing must be written")
	allSucceed(t, m.Setup(t.Context(), second, Info{}), m.Remove(t.Context(), "uid-2"), m.local.Sync(t.Context(), m.volume))
	m.apiError = nil
	m.wantEarlyCopyRefused()
}

// wantEarlyCopyRefused copies while the pod runs, and puts the copy in place after a power cut.
func (m *machine) wantEarlyCopyRefused() {
	m.t.Helper()
	m.sh(`cp -a "$1" "$1.early"`, volumePath)
	m.addRow()
	m.cutPower()
	m.sh(`rm -r "$1"; cp -a "$1.early" "$1"`, volumePath)
	m.startAgent()
	m.wantWait(handover.VolumeDiverged)
}

func TestShutdownWithoutAReboot(t *testing.T) {
	m := runningMachine(t)
	allSucceed(t, m.local.Seal())
	m.startAgent()
	m.start(nil) // it has its mount already
	m.wantEarlyCopyRefused()
}

func TestPodWaitsForItsRecord(t *testing.T) {
	m := runningMachine(t)
	m.stop()
	m.apiError = errors.New("no quorum")
	m.start(m.apiError)
	m.apiError = nil
	m.wantRows()
}

func TestUnreadableRecord(t *testing.T) {
	m := runningMachine(t)
	m.stop()
	m.volume.Annotations[handover.AnnotationVolumeDirectory] = "{"
	m.wantWait(handover.VolumeDiverged, "is unreadable")
	m.accept()
	m.wantRows()
}

// TestRestoredCluster has a record from before a move, in which the original is the volume.
func TestRestoredCluster(t *testing.T) {
	for _, path := range []string{dataPath, localPath, volumePath} {
		t.Run(filepath.Base(path), func(t *testing.T) {
			m := runningMachine(t)
			backup := maps.Clone(m.volume.Annotations)
			m.cleanup()
			m.sh(`cp -a "$1" disk; mount --bind disk "$1"`, path)
			m.startAgent()
			m.wantRows()

			m.cutPower()
			m.volume.Annotations = backup
			m.unmount(path)
			m.startAgent()
			m.wantWait(handover.VolumeDiverged, "is not mounted")

			m.cutPower()
			m.sh(`mount --bind disk "$1"`, path)
			m.startAgent()
			m.wantRows()
		})
	}
}

// TestHiddenOriginalMovesToAnotherNode has no record, because a move to another node removes that.
func TestHiddenOriginalMovesToAnotherNode(t *testing.T) {
	m := runningMachine(t)
	m.cleanup()
	m.sh(`cp -a "$1" disk; mount --bind disk "$1"`, dataPath)
	m.startAgent()
	m.wantRows()

	m.cutPower()
	m.unmount(dataPath)
	m.sh(`mv "$1" original; cp -a original "$1"`, volumePath)
	delete(m.volume.Annotations, handover.AnnotationVolumeDirectory)
	m.startAgent()
	m.wantWait(handover.VolumeDiverged, "is not the directory that pods last used")
}

func TestRestoreIntoABareMountPoint(t *testing.T) {
	m := runningMachine(t)
	m.stop()
	m.sh(`mkdir -p disk/lost+found; mount --bind disk "$1"`, volumePath)
	if err := m.fillWith("backup"); !errors.Is(err, errMountPoint) {
		t.Fatalf("a restore into a mount point: %v", err)
	}

	m.unmount(volumePath)
	m.sh(`rm -r "$1"`, volumePath)
	m.rows = "backup"
	allSucceed(t, m.fillWith(m.rows))
	m.startAgent()
	m.wantRows()
}

func (m *machine) fillWith(rows string) error {
	return m.local.Fill(m.t.Context(), m.volume, func(dir string) (string, error) {
		m.sh(`mkdir -p "$1/data/db"; printf %s "$2" >"$1/data/db/table"`, dir, rows)
		return filepath.Join(dir, "data"), nil
	})
}

func TestRestoredVolume(t *testing.T) {
	m := runningMachine(t)
	m.stop()
	m.sh(`mv "$1" original; cp -r original "$1"`, volumePath)
	if err := m.fillWith("backup"); !errors.Is(err, errOutdated) {
		t.Fatalf("a restore over outdated files: %v", err)
	}

	m.sh(`rm -r "$1"`, volumePath)
	m.wantWait(handover.VolumeMissing)
	m.rows = "backup"
	allSucceed(t, m.fillWith(m.rows))
	m.startAgent()
	m.wantRows()

	m.stop()
	m.sh(`rm -r "$1"; mv original "$1"`, volumePath)
	m.wantWait(handover.VolumeDiverged)
}

func TestVolumeWithoutARecord(t *testing.T) {
	earlier := func(t *testing.T) *machine {
		m := runningMachine(t)
		m.forgetRecords()
		return m
	}
	t.Run("it was moved, and has emptied its spool", func(t *testing.T) {
		m := earlier(t)
		m.cutPower()
		m.sh(`cp -a "$1" disk; mount --bind disk "$1"; rm -r disk/pvc-1/db`, localPath)
		m.volume.Annotations, m.rows = map[string]string{}, ""
		m.startAgent()
		m.wantRows()
		m.bootWithoutTheDisk()
		m.wantWait(handover.VolumeDiverged, "is not mounted")
	})
	t.Run("its pod runs through the upgrade, and then it moves", func(t *testing.T) {
		m := earlier(t)
		m.startAgent()
		m.wantState(handover.VolumeCreated)
		m.moveByTheManual()
		m.wantRows()
	})
	t.Run("its pod has no link, and the volume a disk of its own", func(t *testing.T) {
		m := newMachine(t)
		m.sh(`mkdir -p disk "$1"; mount --bind disk "$1"`, volumePath)
		m.startAgent()
		m.wantRows()
		m.forgetRecords()
		allSucceed(t, os.Remove(useLink(m.mounted())))
		m.startAgent()
		m.wantState(handover.VolumeCreated)
		m.sh(`cp -a disk early`)
		m.cutPower()
		m.sh(`mount --bind early "$1"`, volumePath)
		m.startAgent()
		m.wantWait(handover.VolumeDiverged)
	})
	t.Run("its pod runs on a hidden original", func(t *testing.T) {
		m := earlier(t)
		allSucceed(t, os.Remove(useLink(m.mounted())))
		m.sh(`cp -a "$1" disk; mount --bind disk "$1"`, localPath)
		m.addRow()
		m.cleanup()
		m.startAgent()
		m.wantWait(handover.VolumeDiverged, "was replaced while a pod used it")
		m.bootWithoutTheDisk()
		m.wantRows()
	})
	t.Run("v0.6.0 has marked it", func(t *testing.T) {
		m := earlier(t)
		m.cutPower()
		m.sh(`mkdir "$1/.diverged"; touch "$1/.diverged/pvc-1" "$1/.diverged/.compared-1-2"`, localPath)
		m.volume.Annotations[handover.AnnotationVolumeState] = string(handover.VolumeDiverged)
		m.startAgent()
		m.wantWait(handover.VolumeDiverged, "accept the volume")
		m.accept()
		m.wantRows()
		m.cutPower()
		m.startAgent()
		m.wantRows()
	})
}

func TestFileSystems(t *testing.T) {
	t.Run("XFS gets another device number", func(t *testing.T) {
		m := newMachine(t)
		testenv.Long(t)
		m.sh(`truncate -s 300M xfs.img; LD_LIBRARY_PATH="$1/lib" "$1/mkfs.xfs" -q xfs.img`, testenv.Fetched(t, "xfs"))
		m.mount("xfs.img", localPath)
		m.startAgent()
		m.wantRows()
		m.cutPower()
		m.sh(`next=$(losetup -f --show xfs.img); trap 'losetup -d $next' EXIT; umount "$1"; mount $next "$1"`, localPath)
		m.startAgent()
		m.wantRows()
	})
	t.Run("no birth times, and a reused inode", func(t *testing.T) {
		m := newMachine(t)
		m.makeDisk(oldDisk, "-I", "128")
		m.mount(oldDisk, localPath)
		m.startAgent()
		m.wantRows()
		m.cutPower()
		m.startAgent()
		m.wantRows()
		m.wantEarlyCopyRefused()
	})
	t.Run("a disk in use gets another name", func(t *testing.T) {
		m := newMove(t, localPath, cloned)
		m.sh(`mv "$1" renamed.img`, oldDisk)
		m.wantState(handover.VolumeCreated)
		m.cutPower()
		m.startAgent()
		m.wantRows()
	})
	t.Run("no extended attributes", func(t *testing.T) {
		m := newMachine(t)
		m.sh(`mkdir -p "$1"; mount -t ramfs none "$1"`, localPath)
		m.startAgent()
		m.wantRows()
		m.moveByTheManual()
		m.wantRows()
		m.bootWithoutTheDisk()
		m.wantWait(handover.VolumeDiverged)
	})
	t.Run("a read-only disk", func(t *testing.T) {
		m := runningMachine(t)
		m.stop()
		m.sh(`mount --bind -o ro "$1" "$1"`, localPath)
		m.start(nil)
		m.stop()
		m.wantState(handover.VolumeCreated)
		m.unmount(localPath)
		m.wantRows()
	})
}

// TestCloneWithTheSameHardware is a disk that returns to a snapshot. Only the stamp shows that.
func TestCloneWithTheSameHardware(t *testing.T) {
	revert := func(m *move) {
		m.cutPower()
		m.unmount(localPath)
		m.sh(`mv "$1" "$2"`, newDisk, oldDisk)
		m.mount(oldDisk, localPath)
		m.startAgent()
		m.wantWait(handover.VolumeDiverged)
	}
	t.Run("from an earlier use", func(t *testing.T) {
		m := newMove(t, localPath, cloned)
		m.stop()
		m.copyFrom(localPath)
		m.wantRows()
		revert(m)
	})
	t.Run("from the middle of the last use", func(t *testing.T) {
		m := newMove(t, localPath, cloned)
		m.copyFrom(localPath)
		m.addRow()
		m.stop()
		m.wantState(handover.VolumeCreated)
		revert(m)
	})
	t.Run("mounted over the running pod", func(t *testing.T) {
		m := newMachine(t)
		m.makeDisk(oldDisk)
		m.mount(oldDisk, localPath)
		m.sh(`ln "$1" kept; rm "$1"`, oldDisk) // both loop devices will have the same deleted file
		m.startAgent()
		m.wantRows()
		m.sh(`sync -f "$1"; cp kept "$2"; mount -o loop "$2" "$1"; rm "$2"`, localPath, oldDisk)
		m.addRow()
		m.cleanup()
		m.startAgent()
		m.wantWait(handover.VolumeDiverged)
	})
}
