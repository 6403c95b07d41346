package findings

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

func TestVolumeBackups(t *testing.T) {
	type claim = volumebackup.Claim
	recent := now.Add(-time.Hour)
	for name, c := range map[string]struct {
		off    bool
		inside string
		claims []claim
		want   []string
	}{
		"no claims":    {off: true},
		"off":          {off: true, claims: []claim{{}, {}}, want: []string{"warning volumes:off"}},
		"opted out":    {off: true, claims: []claim{{OptedOut: true}, {OptedOut: true, Unsupported: true}}},
		"CSI":          {claims: []claim{{Unsupported: true}}, want: []string{"warning volumes:class"}},
		"new":          {claims: []claim{{}}},
		"saved":        {claims: []claim{{Newest: recent, Note: "append-only"}}, want: []string{"ok volumes:ok"}},
		"one failure":  {claims: []claim{{Newest: recent, Error: "full"}}, want: []string{"warning pvc/shop/c0"}},
		"never worked": {claims: []claim{{Error: "full"}}, want: []string{"failed pvc/shop/c0"}},
		"stale":        {claims: []claim{{Newest: recent, Overdue: true}}, want: []string{"failed pvc/shop/c0"}},
		"not pruned":   {claims: []claim{{Newest: recent, Warning: "no restic"}}, want: []string{"ok volumes:ok", "warning pvc/shop/c0:retention"}},
		"shrunk": {
			claims: []claim{{Newest: recent, LastFull: volumebackup.Backup{Snapshot: "full"}}},
			want:   []string{"warning pvc/shop/c0:shrunk"},
		},
		"rot":           {claims: []claim{{Newest: recent, Damage: "2 backup(s)"}}, want: []string{"ok volumes:ok", "warning pvc/shop/c0:damaged"}},
		"trial restore": {claims: []claim{{Newest: recent, RestoreError: "denied"}}, want: []string{"warning pvc/shop/c0:restore"}},
		"target inside": {inside: "service s3/minio", claims: []claim{{OptedOut: true, HoldsTarget: true}}, want: []string{"warning target"}},
		"no restic": {
			claims: []claim{{Error: "absent", NoRestic: true}, {Error: "absent", NoRestic: true}},
			want:   []string{"failed node/w0:restic", "failed pvc/shop/c0", "failed pvc/shop/c1"},
		},
	} {
		s := healthy()
		s.VolumeBackups = &volumebackup.Status{Enabled: !c.off, Claims: c.claims, TargetInside: c.inside}
		for i := range c.claims {
			c.claims[i].Namespace, c.claims[i].Name, c.claims[i].Node = "shop", fmt.Sprint("c", i), "w0"
		}
		var got []string
		for _, f := range everything(s) {
			if f.Check == volumeBackupCheck {
				got = append(got, fmt.Sprint(f.Status, " ", f.Key[len(volumeBackupCheck)+1:]))
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
