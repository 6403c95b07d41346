package transfer

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

func TestHandoversOutliveAllMachines(t *testing.T) {
	options := session.Options{StateDir: filepath.Join(t.TempDir(), "state")}
	place := volumemove.Place{Node: "a", Volume: "pvc-1"}
	origin := volumemove.Origin{At: place, Snapshot: "s", Filled: time.Unix(100, 0).UTC()}
	if err := New(&session.Connection{Options: options}).addOwnHandovers(claimdata.HandoversOf("u", origin)); err != nil {
		t.Fatal(err)
	}
	got, err := New(&session.Connection{Options: options}).Handovers(t.Context())
	if want := []claimdata.Handover{{Claim: "u", Lost: place, Heir: place, Time: origin.Filled}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("a later command reads %v, %v", got, err)
	}
}
