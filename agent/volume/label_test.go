package volume

import (
	"os"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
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
		allSucceed(t, m.local.Sync(t.Context(), m.volume))
		state := handover.VolumeDiverged
		if erases {
			allSucceed(t, m.local.Remove(t.Context(), released))
			state, m.rows = handover.VolumeMissing, ""
		} else {
			_, err := m.local.inspect(released)
			allSucceed(t, err)
		}
		all, err := m.local.directories()
		if err != nil || len(all) != 1 || all[0].Revision != 7 || all[0].Left.To != next || all[0].Erased != erases {
			t.Fatalf("the node lists %+v, %v", all, err)
		}
		m.wantWait(state, "--copy "+next.ID())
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
		allSucceed(t, m.local.NoteUses())
		all, err := m.local.directories()
		if err != nil || len(all) != 1 || len(all[0].Uses) != 1 || all[0].InUse != inUse || all[0].Uses[0].Open != inUse {
			t.Errorf("%s, the node lists %+v, %v", when, all, err)
		}
	}
	want("while the pod runs", true)
	m.stop()
	want("after its end", false)
	allSucceed(t, os.WriteFile(m.local.labels().Path("pvc-1"), []byte(`{"claim":"shop/data","uids":["u"],"revision":7}`), 0o600))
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
	m.local.labels().Edit("pvc-1", func(label *volumemove.Directory) bool {
		label.Uses = []volumemove.Use{{From: dayBefore, To: dayBefore}}
		label.InUse = false
		return true
	})
	for range 2 {
		allSucceed(t, m.local.NoteUses())
		all, err := m.local.directories()
		if err != nil || len(all) != 1 || len(all[0].Uses) != 2 || all[0].LastUse().Sub(dayBefore) < 23*time.Hour {
			t.Fatalf("the node lists %+v, %v", all, err)
		}
	}
}

func TestStampAddsToTheLabel(t *testing.T) {
	minute := func(n int) time.Time { return time.Date(2026, 5, 1, 0, n, 0, 0, time.UTC) }
	type uses = []volumemove.Use
	ended := func(from, to int) volumemove.Use { return volumemove.Use{From: minute(from), To: minute(to)} }
	open := func(from, to int) volumemove.Use {
		return volumemove.Use{From: minute(from), To: minute(to), Open: true}
	}
	running := volumemove.Directory{Uses: uses{open(0, 10)}, InUse: true}
	for name, c := range map[string]struct {
		label volumemove.Directory
		stamp volumemove.Use
		inUse bool
		want  uses
	}{
		"a short use after a downgrade":  {running, ended(10, 40), false, uses{ended(0, 40)}},
		"a power cut after a downgrade":  {running, open(11, 11), false, uses{open(0, 11), open(71, 71)}},
		"a recent power cut":             {running, open(90, 90), false, uses{open(0, 10), open(90, 90), open(100, 100)}},
		"a renewal":                      {running, open(60, 60), true, uses{open(0, 60)}},
		"a power cut under this agent":   {running, open(0, 0), false, uses{open(0, 10)}},
		"this agent's end after that":    {volumemove.Directory{Uses: uses{open(0, 10)}}, ended(0, 40), false, uses{open(0, 10)}},
		"a restart after a downgrade":    {volumemove.Directory{Uses: uses{ended(0, 10)}}, ended(11, 40), false, uses{ended(0, 10), ended(11, 40)}},
		"a power cut before the upgrade": {volumemove.Directory{}, open(5, 5), false, uses{open(5, 5), open(65, 65)}},
		"the stamp of a fill":            {volumemove.Directory{Origin: volumemove.Origin{Filled: minute(5)}}, ended(6, 6), false, nil},
		"a use just after a fill":        {volumemove.Directory{Origin: volumemove.Origin{Filled: minute(5)}}, ended(6, 40), false, uses{ended(6, 40)}},
	} {
		t.Run(name, func(t *testing.T) {
			label := c.label
			label.Uses = slices.Clone(label.Uses)
			stamp := volumedir.Record{Since: c.stamp.From.UnixNano(), Written: c.stamp.To.UnixNano(), Ended: !c.stamp.Open}
			addStampedUse(&label, stamp, c.inUse, minute(100))
			if !slices.Equal(label.Uses, c.want) {
				t.Errorf("the uses are %v, want %v", label.Uses, c.want)
			}
			if addStampedUse(&label, stamp, c.inUse, minute(200)) {
				t.Errorf("a second check changes the uses to %v", label.Uses)
			}
		})
	}
}

// The agent stamps the end of that use when the machine is back, which may be much later.
func TestPowerCutDoesNotExtendAUse(t *testing.T) {
	m := newMachine(t)
	m.volume.ResourceVersion = "7"
	m.volume.Status.Phase = corev1.VolumeBound
	m.startAgent()
	m.wantRows()
	m.cutPower()
	cut := time.Now()
	m.startAgent()
	allSucceed(t, m.local.Sync(t.Context(), m.volume), m.local.NoteUses())
	all, err := m.local.directories()
	if err != nil || len(all) != 1 || len(all[0].Uses) != 1 || !all[0].Uses[0].Open || all[0].Uses[0].To.After(cut) {
		t.Errorf("the node lists %+v, %v", all, err)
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
