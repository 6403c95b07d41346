package volume

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// shWithRsync is sh for a script that calls rsync.
func (m *machine) shWithRsync(script string, args ...string) {
	m.t.Helper()
	dir := testenv.Fetched(m.t, "rsync")
	m.sh(`rsync() { LD_LIBRARY_PATH="`+dir+`/lib" "`+dir+`/rsync" "$@"; }; `+script, args...)
}

// shutDown ends the agent and the pod as a clean shutdown does that reaches no server.
func (m *machine) shutDown() {
	m.t.Helper()
	allSucceed(m.t, m.local.Seal())
	m.cutPower()
}

// marks returns a directory's stamp and time.
func (m *machine) marks() string {
	m.t.Helper()
	dir, err := volumedir.Open(m.dir, filepath.Dir(m.dir), "pvc-1")
	allSucceed(m.t, err)
	allSucceed(m.t, dir.Close())
	return dir.Stamp.String() + dir.Modified.String()
}

// TestUnfinishedCopy has an rsync that has dated the volume's directory, and not yet sent the table.
func TestUnfinishedCopy(t *testing.T) {
	nothing := func(*machine) {}
	seeEmpty := func(m *machine) { m.wantWait(handover.VolumeMissing) }
	for name, c := range map[string]struct{ before, during func(*machine) }{
		"the agent has seen the empty place": {seeEmpty, nothing},
		"it has not looked yet":              {nothing, nothing},
		"it restarts during the copy":        {seeEmpty, (*machine).startAgent},
		"it has told no server": {seeEmpty, func(m *machine) {
			m.volume.Annotations[handover.AnnotationVolumeState] = string(handover.VolumeCreated)
			m.startAgent()
		}},
		"an earlier release has refused": {seeEmpty, func(m *machine) {
			m.sh(`rm -rf data/agent/volume-notes`)
			m.startAgent()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := runningMachine(t)
			m.cleanup()
			m.sh(`mv "$1" original`, volumePath)
			m.startAgent()
			c.before(m)
			m.shWithRsync(`rsync -a --exclude table original/ "$1"`, volumePath)
			c.during(m)
			m.wantWait(handover.VolumeDiverged, "has not seen it finish", "`sheepctl volume accept ")

			m.shWithRsync(`rsync -a original/ "$1"`, volumePath)
			m.wantWait(handover.VolumeDiverged)
			m.accept()
			m.wantRows()

			m.moveByTheManual() // the refusal is over
			m.wantRows()
		})
	}
}

// TestMissingVolumeWithoutARecord is one that has moved to this node without its data.
func TestMissingVolumeWithoutARecord(t *testing.T) {
	missing := func(t *testing.T) *machine {
		m := newMachine(t)
		m.volume.Annotations[handover.AnnotationVolumeState] = string(handover.VolumeUnchecked)
		m.rows = "row\n"
		m.sh(`mkdir -p "$1" disk/pvc-1/db; echo row >disk/pvc-1/db/table`, localPath)
		testenv.Until(t, "the next tick of the kernel's clock", func() bool {
			m.sh(`touch tick`)
			return statOf(t, m.root, "tick").Ctim != statOf(t, m.root, "disk/pvc-1/db/table").Ctim
		})
		m.startAgent()
		m.wantWait(handover.VolumeMissing)
		return m
	}
	t.Run("a copy waits", func(t *testing.T) {
		m := missing(t)
		m.shWithRsync(`rsync -a --exclude table disk/ "$1"`, localPath)
		m.startAgent()
		m.wantWait(handover.VolumeDiverged, "has not seen it finish")
		m.shWithRsync(`rsync -a disk/ "$1"`, localPath)
		m.accept()
		m.wantRows()
	})
	t.Run("its disk is mounted", func(t *testing.T) {
		m := missing(t)
		m.sh(`mount --bind disk "$1"`, localPath)
		m.wantRows()
	})
	t.Run("it is restored", func(t *testing.T) {
		m := missing(t)
		allSucceed(t, m.fillWith(m.rows))
		m.wantRows()
	})
}

// snapshotted has a pod that has written since a snapshot of the disk at path.
func snapshotted(t *testing.T, path string) *move {
	m := newMove(t, path, cloned)
	m.copyFrom(path)
	m.addRow()
	return m
}

// swapDisks exchanges the disk and its snapshot, which then has the disk's serial number.
func (m *move) swapDisks() {
	m.t.Helper()
	m.unmount(m.path)
	m.sh(`mv "$1" other; mv "$2" "$1"; mv other "$2"`, oldDisk, newDisk)
	m.mount(oldDisk, m.path)
}

// wantOriginalBack swaps the disks again.
func (m *move) wantOriginalBack() {
	m.t.Helper()
	m.cutPower()
	m.swapDisks()
	m.startAgent()
	m.wantRows()
}

// cleanStops end the agent and the pods without a server.
var cleanStops = map[string]func(*machine){"cleanup": (*machine).cleanup, "shutdown": (*machine).shutDown}

func TestRefusalStands(t *testing.T) {
	for _, path := range []string{dataPath, localPath, volumePath} {
		for how, stop := range cleanStops {
			t.Run(filepath.Base(path)+"/"+how, func(t *testing.T) {
				m := snapshotted(t, path)
				m.stop()
				m.wantState(handover.VolumeCreated)
				m.cutPower()
				m.swapDisks()
				m.startAgent()
				m.wantWait(handover.VolumeDiverged)

				before := m.marks()
				stop(m.machine)
				m.startAgent()
				m.wantWait(handover.VolumeDiverged, "has returned to an earlier state")
				if after := m.marks(); after != before {
					t.Errorf("the refused directory has changed from %s to %s", before, after)
				}
				m.wantOriginalBack()
			})
		}
	}
}

// TestSnapshotIsSealedUnseen takes the node's notes back too, and stops before the agent has read the record.
func TestSnapshotIsSealedUnseen(t *testing.T) {
	m := snapshotted(t, dataPath)
	m.stop()
	m.wantState(handover.VolumeCreated)
	m.cutPower()
	m.swapDisks()
	m.cleanup()
	m.startAgent()
	m.wantWait(handover.VolumeDiverged)
	m.wantOriginalBack()
}

// TestCopyIntoARefusedSnapshot gives the snapshot the right stamp, before it has the right files.
func TestCopyIntoARefusedSnapshot(t *testing.T) {
	m := snapshotted(t, localPath)
	m.cleanup()
	m.sh(`cp -a "$1" latest`, volumePath)
	m.swapDisks()
	m.startAgent()
	m.wantWait(handover.VolumeDiverged)
	m.shWithRsync(`rsync -aHAXS --exclude table latest/ "$1"`, volumePath)
	m.wantWait(handover.VolumeDiverged)
	m.startAgent()
	m.wantWait(handover.VolumeDiverged)
	m.wantOriginalBack()
}

func TestSnapshotAfterACleanStop(t *testing.T) {
	for how, stop := range cleanStops {
		for _, path := range []string{localPath, volumePath} {
			t.Run(how+"/"+filepath.Base(path), func(t *testing.T) {
				m := snapshotted(t, path)
				stop(m.machine)
				m.swapDisks()
				m.cleanup() // it must neither seal the snapshot, nor forget the original's end
				m.startAgent()
				m.wantWait(handover.VolumeDiverged)
				record := m.volume.Annotations[handover.AnnotationVolumeDirectory]
				if !strings.Contains(record, `"ended":true`) {
					t.Errorf("the cluster has not learned of the end: %s", record)
				}
				m.wantOriginalBack()
			})
		}
		t.Run(how+"/the whole machine", func(t *testing.T) {
			m := snapshotted(t, dataPath)
			allSucceed(t, m.local.Renew(t.Context(), m.volume))
			stop(m.machine)
			m.swapDisks()
			m.startAgent()
			m.wantWait(handover.VolumeDiverged)
			m.wantOriginalBack()
		})
	}
}

func TestSnapshotOfALongUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := snapshotted(t, dataPath)
		first := maps.Clone(m.volume.Annotations)
		modified := m.sh(`stat -c %y "$1"`, volumePath)
		time.Sleep(59 * time.Minute)
		m.wantState(handover.VolumeCreated)
		if !maps.Equal(m.volume.Annotations, first) {
			t.Fatalf("the record has changed early, to %v", m.volume.Annotations)
		}
		time.Sleep(time.Minute)
		m.wantState(handover.VolumeCreated)
		if got := m.sh(`stat -c %y "$1"`, volumePath); got != modified {
			t.Errorf("the renewal has changed the directory's time from %s to %s", modified, got)
		}

		m.cutPower()
		m.swapDisks()
		m.startAgent()
		m.wantWait(handover.VolumeDiverged)
		m.wantOriginalBack()
	})
}

// TestSnapshotWithMemory takes the stamp back under a running pod.
func TestSnapshotWithMemory(t *testing.T) {
	m := runningMachine(t)
	stamp := m.volume.Annotations[handover.AnnotationVolumeDirectory]
	allSucceed(t, m.local.Renew(t.Context(), m.volume))
	allSucceed(t, unix.Setxattr(m.dir, volumedir.Attribute, []byte(stamp), 0))
	m.wantState(handover.VolumeDiverged)
	allSucceed(t, m.CheckRunning(m.pod))

	before := m.marks()
	m.stop()
	m.wantWait(handover.VolumeDiverged, "has returned to an earlier state")
	if after := m.marks(); after != before {
		t.Errorf("the refused directory has changed from %s to %s", before, after)
	}
	m.accept()
	m.wantRows()
}

func TestDiskWithAnotherSerialNumber(t *testing.T) {
	for _, path := range []string{dataPath, localPath, volumePath} {
		t.Run(filepath.Base(path), func(t *testing.T) {
			m := newMove(t, path, cloned)
			m.cutPower()
			m.unmount(path)
			m.sh(`mv "$1" adapter.img`, oldDisk)
			m.mount("adapter.img", path)
			m.startAgent()
			m.wantWait(handover.VolumeDiverged,
				"only its disk's serial number differs", "adapter.img", oldDisk, "`sheepctl volume accept pvc-1 --yes`")
			m.accept()
			m.wantRows()
		})
	}
}

// editRecords changes both the record and the stamp.
func (m *machine) editRecords(pattern, replacement string) {
	m.t.Helper()
	edit := func(text string) string { return regexp.MustCompile(pattern).ReplaceAllString(text, replacement) }
	const key = handover.AnnotationVolumeDirectory
	m.volume.Annotations[key] = edit(m.volume.Annotations[key])
	stamp := make([]byte, 4096)
	size, err := unix.Getxattr(m.dir, volumedir.Attribute, stamp)
	allSucceed(m.t, err)
	allSucceed(m.t, unix.Setxattr(m.dir, volumedir.Attribute, []byte(edit(string(stamp[:size]))), 0))
}

// TestRecordsWithoutTheNewFields has v0.7.0 write them again, as after a rollback.
func TestRecordsWithoutTheNewFields(t *testing.T) {
	for how, stop := range map[string]func(*machine){
		"it runs": (*machine).stopAgent, "power cut": (*machine).cutPower, "cleanup": (*machine).cleanup,
	} {
		t.Run(how, func(t *testing.T) {
			m := runningMachine(t)
			stop(m)
			m.editRecords(`,"written":\d+`, "")
			m.startAgent()
			m.wantRows()
			m.moveByTheManual()
			m.wantRows()
		})
	}
}

// TestBtrfs reboots into a kernel that reports another f_fsid.
//
//gate:optional Few kernels have Btrfs loaded.
func TestBtrfs(t *testing.T) {
	m := newMachine(t)
	testenv.Long(t)
	if kinds, err := os.ReadFile("/proc/filesystems"); err != nil || !strings.Contains(string(kinds), "btrfs") {
		t.Skip("needs Btrfs in the kernel: run `modprobe btrfs`")
	}
	programs := testenv.Fetched(t, "btrfs")
	m.sh(`truncate -s 120M btrfs.img; LD_LIBRARY_PATH="$1/lib" "$1/mkfs.btrfs" -q btrfs.img`, programs)
	m.mount("btrfs.img", localPath)
	m.startAgent()
	m.wantRows()
	record, err := volumedir.Parse(m.volume.Annotations[handover.AnnotationVolumeDirectory])
	allSucceed(t, err)
	// The superblock is at 64 KiB, and has the UUID after its checksum. The top subvolume has the number 5.
	image, err := os.Open(filepath.Join(m.root, "btrfs.img"))
	allSucceed(t, err)
	var words [4]uint32
	allSucceed(t, binary.Read(io.NewSectionReader(image, 64<<10+32, 16), binary.BigEndian, &words), image.Close())
	want := fmt.Sprintf("%x", uint64(words[1]^words[3]^5)<<32|uint64(words[0]^words[2]))
	if record.ID.Subvolume != want {
		t.Errorf("the ID is %+v, want the subvolume %s", record.ID, want)
	}

	m.cutPower()
	m.editRecords(`"fileSystem":"\w+"`, `"fileSystem":"ofanotherkernel"`)
	m.startAgent()
	m.wantRows()
}
