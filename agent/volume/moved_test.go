package volume

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// setMove gives the volume the record of a move to node b.
func (m *machine) setMove(id string, phase volumemove.Phase, abandoned string) {
	pair := volumemove.Pair{Source: m.volume.Name, SourceUID: m.volume.UID, Target: "pvc-2"}
	move := volumemove.Move{ID: id, To: "b", Phase: phase, Abandoned: abandoned, Volumes: []volumemove.Pair{pair}}
	m.volume.Annotations[volumemove.AnnotationMove] = move.String()
}

// markedMachine has a volume in the last pass of the move m1. It returns the annotations from before the move.
func markedMachine(t *testing.T) (*machine, map[string]string) {
	m := newMachine(t)
	m.startAgent()
	m.wantRows()
	before := maps.Clone(m.volume.Annotations)
	m.setMove("m1", volumemove.Stopping, "")

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := m.local.MarkMoved(ended, m.volume, "pvc-2"); !errors.Is(err, context.Canceled) {
		t.Fatalf("a volume in use was marked: %v", err)
	}
	m.stop()
	_, err := m.local.MarkMoved(t.Context(), m.volume, "pvc-2")
	allSucceed(t, err)
	return m, before
}

func TestNoPodStartsDuringTheLastPass(t *testing.T) {
	m, _ := markedMachine(t)
	m.cutPower()
	m.startAgent()
	m.wantState(handover.VolumeCreated)
	if err := m.Setup(t.Context(), m.pod, Info{}); err == nil || !strings.Contains(err.Error(), "is being moved") {
		t.Fatalf("the pod starts: %v", err)
	}
	_, err := m.local.MarkMoved(t.Context(), m.volume, "pvc-2")
	allSucceed(t, err)
}

func TestAbandonedMoveFreesTheVolume(t *testing.T) {
	m, _ := markedMachine(t)
	m.setMove("m2", volumemove.Failed, "m1") // the node was down during the next move
	m.wantRows()
}

func TestOriginalWaitsForAnOperator(t *testing.T) {
	for name, change := range map[string]func(m *machine, before map[string]string){
		"the move has finished": func(m *machine, _ map[string]string) {
			m.setMove("m1", volumemove.Done, "")
		},
		"a restore to before the move": func(m *machine, before map[string]string) {
			m.volume.Annotations = before
		},
		"a restore to during the move": func(m *machine, _ map[string]string) {
			m.setMove("m1", volumemove.Failed, "")
		},
		"a restore to an earlier move": func(m *machine, _ map[string]string) {
			m.setMove("m0", volumemove.Stopping, "")
		},
		"a restore to after its failure": func(m *machine, _ map[string]string) {
			m.setMove("m0", volumemove.Failed, "m0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, before := markedMachine(t)
			change(m, before)
			m.cutPower()
			m.startAgent()
			m.wantWait(handover.VolumeDiverged, "was moved to local-volumes/pvc-2 on node b")
			m.accept()
			m.wantRows()
			m.stop()
			m.wantRows()
		})
	}
}

func TestRemovalOfAnOriginalLeavesNothing(t *testing.T) {
	m, _ := markedMachine(t)
	allSucceed(t, m.local.Remove(t.Context(), m.volume))
	if left := m.sh(`ls -A "$1"`, localPath); strings.Contains(left, "pvc-1") {
		t.Errorf("these are left: %s", left)
	}
}

func TestIncomingVolume(t *testing.T) {
	m := newMachine(t)
	m.volume.Annotations = map[string]string{}
	m.startAgent()
	receive := func() {
		t.Helper()
		path, err := m.local.Incoming(m.volume)
		allSucceed(t, err, os.MkdirAll(filepath.Join(path, "db"), 0o777))
		m.rows = "row\n"
		allSucceed(t, os.WriteFile(filepath.Join(path, "db", "table"), []byte(m.rows), 0o666))
	}
	wantNothing := func() {
		t.Helper()
		if m.local.Arrive(m.volume) == nil {
			t.Fatal("the copy has arrived")
		}
		allSucceed(t, tree.Sweep(t.Context(), m.cfg.LocalDir))
		if left := m.sh(`ls -A "$1"`, localPath); left != "" {
			t.Fatalf("these are left: %s", left)
		}
	}
	receive()
	allSucceed(t, m.local.Remove(t.Context(), m.volume))
	wantNothing()
	receive()
	allSucceed(t, m.local.AbandonIncoming(nil))
	wantNothing()

	receive()
	m.startAgent()
	allSucceed(t, m.local.AbandonIncoming([]string{m.volume.Name}))
	m.wantState("")

	// A directory that somebody else has made is no copy.
	allSucceed(t, os.Mkdir(m.dir, 0o777))
	if verified, err := m.local.IsVerified(m.volume); verified || err != nil || !errors.Is(m.local.Arrive(m.volume), os.ErrExist) {
		t.Fatalf("an empty directory passes for the copy: %v", err)
	}
	allSucceed(t, os.Remove(m.dir), m.local.MarkVerified(m.volume))
	if verified, err := m.local.IsVerified(m.volume); !verified {
		t.Fatalf("the copy is not verified: %v", err)
	}
	allSucceed(t, m.local.Arrive(m.volume), m.local.Arrive(m.volume), m.local.AbandonIncoming(nil))
	m.wantState(handover.VolumeCreated)
	m.wantRows()
}

func TestCompareWithRecord(t *testing.T) {
	m := newMachine(t)
	want := func(part string) {
		t.Helper()
		problem, err := CompareWithRecord(filepath.Join(m.root, localPath), m.volume)
		if err != nil || !strings.Contains(problem, part) || (problem == "") != (part == "") {
			t.Fatalf("got %q, %v; want %q", problem, err, part)
		}
	}
	m.startAgent()
	m.wantRows()
	want("")
	m.cutPower()
	m.sh(`mv "$1" original; mkdir "$1"`, volumePath)
	want("is empty")
	m.sh(`cp -a original/. "$1"`, volumePath)
	want("not the directory that pods last used")
	m.sh(`rm -r "$1"; mv original "$1"`, volumePath)
	want("")

	m, _ = markedMachine(t)
	want("was moved")
	m.setMove("m1", volumemove.Failed, "m1")
	want("")
}
