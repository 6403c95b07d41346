package volume

import (
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

func TestRestoredClaimDoesNotGetAVolumeThatItHasLeft(t *testing.T) {
	for _, erases := range []bool{false, true} {
		m := newMachine(t)
		m.volume.ResourceVersion = "7"
		m.volume.Status.Phase = corev1.VolumeBound
		m.startAgent()
		m.wantRows()
		m.stop()

		next := volumemove.Place{Node: "b", Volume: "pvc-2"}
		released := m.volume.DeepCopy()
		volumemove.Switch{To: next, ReleasedAs: "nobody"}.Release(released)
		allSucceed(t, m.SyncLocal(t.Context(), m.volume))
		state := handover.VolumeDiverged
		if erases {
			allSucceed(t, m.RemoveLocal(t.Context(), released))
			state, m.rows = handover.VolumeMissing, ""
		} else {
			_, err := m.inspectLocal(released)
			allSucceed(t, err)
		}
		all, err := m.directories()
		if err != nil || len(all) != 1 || all[0].Revision != 7 || all[0].Left.To != next || all[0].Erased != erases {
			t.Fatalf("the node lists %+v, %v", all, err)
		}
		m.wantWait(state, volumemove.AdoptCommand("pvc-1", next))
		m.accept()
		m.wantRows()
		m.stop()
		m.wantRows()
	}
}

func TestLabelHasTheUses(t *testing.T) {
	m := newMachine(t)
	m.volume.ResourceVersion = "7"
	m.volume.Status.Phase = corev1.VolumeBound
	m.startAgent()
	m.wantRows()
	want := func(when string, inUse bool) {
		t.Helper()
		allSucceed(t, m.NoteUses())
		all, err := m.directories()
		if err != nil || len(all) != 1 || len(all[0].Uses) != 1 || all[0].InUse != inUse || all[0].Uses[0].Open != inUse {
			t.Errorf("%s, the node lists %+v, %v", when, all, err)
		}
	}
	want("while the pod runs", true)
	m.stop()
	want("after its end", false)
	allSucceed(t, os.WriteFile(m.labels().Path("pvc-1"), []byte(`{"claim":"shop/data","uids":["u"],"revision":7}`), 0o600))
	want("with a label of v0.9.0", false)
}

// An agent that was downgraded to v0.9.0 for a while has left the label as it was.
func TestLabelGetsAUseThatItHasMissed(t *testing.T) {
	m := newMachine(t)
	m.volume.ResourceVersion = "7"
	m.volume.Status.Phase = corev1.VolumeBound
	m.startAgent()
	m.wantRows()
	m.stop()
	dayBefore := time.Now().Add(-24 * time.Hour).UTC()
	m.labels().Edit("pvc-1", func(label *volumemove.Directory) bool {
		label.Uses = []volumemove.Use{{From: dayBefore, To: dayBefore}}
		label.InUse = false
		return true
	})
	for range 2 {
		allSucceed(t, m.NoteUses())
		all, err := m.directories()
		if err != nil || len(all) != 1 || len(all[0].Uses) != 2 || all[0].LastUse().Sub(dayBefore) < 23*time.Hour {
			t.Fatalf("the node lists %+v, %v", all, err)
		}
	}
}

func TestSharesLocal(t *testing.T) {
	m := newMachine(t)
	m.startAgent()
	m.wantRows()
	m.objects.bound("log", "pvc-2", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-2"}})
	for claim, want := range map[string]bool{"data": true, "log": false} {
		if got, err := m.SharesLocal(t.Context(), podWith(claimVolume(claim)), string(m.pod.UID)); got != want || err != nil {
			t.Errorf("a pod with the claim %s: %v, %v", claim, got, err)
		}
	}
}
