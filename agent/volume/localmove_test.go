package volume

import (
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const (
	cloned           = "a cloned disk"
	oldDisk, newDisk = "old.img", "new.img"
)

// copyScripts copy the directory $1 into $2. Neither tar nor rsync keeps the stamp.
var copyScripts = map[string]string{
	"cp":    `cp -a "$1/." "$2"`,
	"tar":   `tar -C "$1" -cf - . | tar -C "$2" -xf -`,
	"rsync": `LD_LIBRARY_PATH="$3/lib" "$3/rsync" -a "$1/" "$2"`,
}

// move is one way to take a path to a new disk. A clone needs an old disk; otherwise the new one hides the original.
type move struct {
	*machine
	path, tool string
}

func newMove(t *testing.T, path, tool string) *move {
	m := &move{newMachine(t), path, tool}
	if tool == cloned {
		m.makeDisk(oldDisk)
		m.mount(oldDisk, path)
	} else {
		m.makeDisk(newDisk)
	}
	m.startAgent()
	m.wantRows()
	return m
}

func (m *move) copyDir(from, to string) {
	m.t.Helper()
	rsync := ""
	if m.tool == "rsync" {
		rsync = testenv.Fetched(m.t, "rsync")
	}
	m.sh(`mkdir -p "$2"; `+copyScripts[m.tool], from, to, rsync)
}

// copyFrom fills the new disk.
func (m *move) copyFrom(path string) {
	m.t.Helper()
	if m.tool == cloned {
		m.sh(`sync -f "$1"; cp --remove-destination "$2" "$3"`, path, oldDisk, newDisk)
		return
	}
	m.mount(newDisk, "staging")
	m.copyDir(path, "staging")
	m.unmount("staging")
}

func (m *move) bootWithNewDisk() {
	m.t.Helper()
	if m.tool == cloned {
		m.unmount(m.path)
	}
	m.mount(newDisk, m.path)
	m.startAgent()
}

// bootWithoutNewDisk shows the original again. The old one of two clones is mounted, because it has the same UUID.
func (m *move) bootWithoutNewDisk() {
	m.t.Helper()
	m.unmount(m.path)
	if m.tool == cloned {
		m.mount(oldDisk, m.path)
	}
	m.startAgent()
}

// earlyCopies fill the new disk while the pod runs. Each ends with the new disk mounted, and the agent running.
var earlyCopies = map[string]func(*move){
	"cleanup after the copy": func(m *move) {
		m.copyFrom(m.path)
		m.addRow()
		m.cleanup()
		m.bootWithNewDisk()
	},
	"power cut after the copy": func(m *move) {
		m.copyFrom(m.path)
		m.addRow()
		m.cutPower()
		m.bootWithNewDisk()
	},
	"cleanup of the early copy": func(m *move) {
		m.copyFrom(m.path)
		m.addRow()
		m.cutPower()
		m.bootWithNewDisk()
		m.cleanup()
		m.startAgent()
	},
	"mounted over the running pod": func(m *move) {
		m.copyFrom(m.path)
		m.mount(newDisk, m.path)
		m.startAgent()
		m.wantState(handover.VolumeDiverged)
		m.addRow()
		m.stop()
		m.wantWait(handover.VolumeDiverged, "was replaced while a pod used it")
		m.cleanup()
		if m.tool == cloned { // a reboot mounts only one of them
			m.unmount(m.path)
			m.bootWithNewDisk()
		} else {
			m.startAgent()
		}
	},
	"copied again after the cleanup": func(m *move) {
		if m.tool == cloned {
			m.copyFrom(m.path)
			m.addRow()
			m.cleanup()
			m.sh(`cp "$1" again; mv again "$1"`, newDisk)
		} else {
			m.copyDir(m.path, "early")
			m.addRow()
			m.cleanup()
			m.copyFrom("early")
		}
		m.bootWithNewDisk()
	},
	"copied between two pods": func(m *move) {
		m.stop()
		m.copyFrom(m.path)
		m.wantRows()
		m.cutPower()
		m.bootWithNewDisk()
	},
}

// stops end the pod before a copy. The first is the manual's.
var stops = map[string]func(*move){
	"cleanup": func(m *move) { m.cleanup() },
	"scaled to 0": func(m *move) {
		m.stop()
		m.wantState(handover.VolumeCreated)
		m.stopAgent()
	},
	"shutdown": func(m *move) {
		allSucceed(m.t, m.local.Seal())
		m.cutPower()
	},
	"power cut and cleanup": func(m *move) {
		m.cutPower()
		m.cleanup()
	},
}

// TestEveryMove requires that a pod gets its last writes or waits, and that a move by the manual needs no command.
func TestEveryMove(t *testing.T) {
	paths := map[string]string{"the data directory": dataPath, "all volumes": localPath, "one volume": volumePath}
	for what, path := range paths {
		for _, tool := range []string{"cp", "tar", "rsync", cloned} {
			for how, stop := range stops {
				t.Run(what+"/"+tool+"/stopped/"+how, func(t *testing.T) {
					m := newMove(t, path, tool)
					stop(m)
					m.finish()
				})
			}
			for how, copyEarly := range earlyCopies {
				t.Run(what+"/"+tool+"/running/"+how, func(t *testing.T) {
					m := newMove(t, path, tool)
					copyEarly(m)
					m.wantWait(handover.VolumeDiverged, "may lack")

					m.cutPower()
					m.bootWithoutNewDisk()
					m.wantRows()
					m.cleanup()
					m.finish()
				})
			}
		}
	}
}

// finish copies while no pod runs. Later the new disk is absent twice: after a power cut, and after a cleanup.
func (m *move) finish() {
	m.copyFrom(m.path)
	m.bootWithNewDisk()
	m.wantRows()
	point := filepath.Join(m.root, m.path)
	for _, stop := range []func(){m.cutPower, m.cleanup} {
		disk := m.sh(`findmnt -n -o SOURCE "$1"`, point)
		stop()
		m.bootWithoutNewDisk()
		m.wantWait(handover.VolumeDiverged, "disk "+disk, newDisk, "on "+point)

		m.cleanup() // it must not make the original current
		m.startAgent()
		m.wantWait(handover.VolumeDiverged)

		m.cutPower()
		m.bootWithNewDisk()
		m.wantRows()
	}
}

// TestMoveBack copies into a directory that the volume has had before.
func TestMoveBack(t *testing.T) {
	for _, path := range []string{dataPath, localPath, volumePath} {
		for tool := range copyScripts {
			t.Run(filepath.Base(path)+"/"+tool, func(t *testing.T) {
				m := newMove(t, path, tool)
				m.cleanup()
				m.copyFrom(path)
				m.bootWithNewDisk()
				m.wantRows()

				m.cleanup()
				m.unmount(path)
				m.mount(newDisk, "staging")
				m.copyDir("staging", path)
				m.unmount("staging")
				m.startAgent()
				m.wantRows()
			})
		}
	}
}

// TestBareMountPoint has the original deleted after the move.
func TestBareMountPoint(t *testing.T) {
	for _, path := range []string{dataPath, localPath, volumePath} {
		t.Run(filepath.Base(path), func(t *testing.T) {
			m := newMove(t, path, "cp")
			m.cleanup()
			m.copyFrom(path)
			m.sh(`find "$1" -mindepth 1 -delete`, path)
			m.bootWithNewDisk()
			m.wantRows()

			m.cutPower()
			m.bootWithoutNewDisk()
			m.wantWait(handover.VolumeMissing, "/dev/loop", " on "+filepath.Join(m.root, path))
			m.bootWithNewDisk()
			m.wantRows()
		})
	}
}
