package transfer

import (
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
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

func TestHandoversAreReadInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := deploytest.Distant(t, "s:SA a:A b:A c:A d:A", "", deploytest.WithoutFiles())
		began := time.Now()
		_, err := New(&session.Connection{Hosts: hosts}).Handovers(t.Context())
		if took := time.Since(began); err != nil || took != deploytest.RoundTrip {
			t.Errorf("%v after %v, want success after one round trip", err, took)
		}
	})
}
