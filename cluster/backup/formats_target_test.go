package backup

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/images"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// TestTargetOfAnEarlierBuild reads the catalogs of volumes and images, and every byte of the volumes' backups.
//
//gate:norace it is sequential
func TestTargetOfAnEarlierBuild(t *testing.T) {
	for commit, want := range map[string][]string{
		"32fe96f0": {
			"shop/dumped at 234: 7 bytes, group of 1, dump true",
			"shop/data at 229: 12 bytes, group of 2, dump false",
			"shop/wal at 229: 11 bytes, group of 2, dump false",
			"shop/reused at 225: 14 bytes, group of 1, dump false",
			"shop/reused at 191: 13 bytes, group of 1, dump false",
			"shop/dumped at 185: 7 bytes, group of 1, dump true",
			"shop/data at 179: 11 bytes, group of 2, dump false",
			"shop/wal at 179: 10 bytes, group of 2, dump false",
		},
		"d52e2aa6": {
			"shop/dumped at 260: 7 bytes, group of 1, dump true",
			"shop/data at 255: 12 bytes, group of 2, dump false",
			"shop/wal at 255: 11 bytes, group of 2, dump false",
			"shop/reused at 251: 14 bytes, group of 1, dump false",
			"shop/reused at 212: 13 bytes, group of 1, dump false",
			"shop/dumped at 206: 7 bytes, group of 1, dump true",
			"shop/data at 191: 11 bytes, group of 2, dump false",
			"shop/wal at 191: 10 bytes, group of 2, dump false",
		},
		"64c1f127": {
			"shop/dumped at 279: 7 bytes, group of 1, dump true",
			"shop/data at 274: 12 bytes, group of 2, dump false",
			"shop/wal at 274: 11 bytes, group of 2, dump false",
			"shop/reused at 262: 14 bytes, group of 1, dump false",
			"shop/reused at 225: 13 bytes, group of 1, dump false",
			"shop/dumped at 214: 7 bytes, group of 1, dump true",
			"shop/data at 208: 11 bytes, group of 2, dump false",
			"shop/wal at 208: 10 bytes, group of 2, dump false",
		},
		"9d53dcef": {
			"shop/dumped at 496: 7 bytes, group of 1, dump true",
			"shop/data at 487: 12 bytes, group of 2, dump false",
			"shop/wal at 487: 11 bytes, group of 2, dump false",
			"shop/v-waiting-0 at 483: 18 bytes, group of 1, dump false",
			"shop/v-returned-0 at 475: 19 bytes, group of 1, dump false",
			"shop/v-member-0 at 466: 17 bytes, group of 2, dump false, cut c61eda85f59f",
			"shop/v-member-1 at 466: 17 bytes, group of 1, dump false, cut c61eda85f59f",
			"shop/v-member-2 at 466: 17 bytes, group of 2, dump false, cut c61eda85f59f",
			"shop/v-kept-0 at 461: 15 bytes, group of 1, dump false",
			"shop/v-erased-0 at 457: 17 bytes, group of 1, dump false",
			"shop/reused at 447: 14 bytes, group of 1, dump false",
			"shop/reused at 220: 13 bytes, group of 1, dump false",
			"shop/dumped at 216: 7 bytes, group of 1, dump true",
			"shop/data at 210: 11 bytes, group of 2, dump false",
			"shop/wal at 210: 10 bytes, group of 2, dump false",
		},
		"61c4a640": {
			"shop/dumped at 491: 7 bytes, group of 1, dump true",
			"shop/data at 486: 12 bytes, group of 2, dump false",
			"shop/wal at 486: 11 bytes, group of 2, dump false",
			"shop/v-waiting-0 at 481: 18 bytes, group of 1, dump false",
			"shop/v-returned-0 at 463: 19 bytes, group of 1, dump false",
			"shop/v-member-0 at 455: 17 bytes, group of 2, dump false, cut 743e25ca7094",
			"shop/v-member-1 at 455: 17 bytes, group of 1, dump false, cut 743e25ca7094",
			"shop/v-member-2 at 455: 17 bytes, group of 2, dump false, cut 743e25ca7094",
			"shop/v-kept-0 at 450: 15 bytes, group of 1, dump false",
			"shop/v-erased-0 at 436: 17 bytes, group of 1, dump false",
			"shop/reused at 432: 14 bytes, group of 1, dump false",
			"shop/reused at 219: 13 bytes, group of 1, dump false",
			"shop/dumped at 205: 7 bytes, group of 1, dump true",
			"shop/data at 198: 11 bytes, group of 2, dump false",
			"shop/wal at 198: 10 bytes, group of 2, dump false",
		},
		"73b41a87": {
			"shop/dumped at 537: 7 bytes, group of 1, dump true",
			"shop/data at 532: 12 bytes, group of 2, dump false",
			"shop/wal at 532: 11 bytes, group of 2, dump false",
			"shop/v-waiting-0 at 527: 18 bytes, group of 1, dump false",
			"shop/v-returned-0 at 519: 19 bytes, group of 1, dump false",
			"shop/v-member-0 at 510: 17 bytes, group of 2, dump false, cut 8dde5010434b",
			"shop/v-member-1 at 510: 17 bytes, group of 1, dump false, cut 8dde5010434b",
			"shop/v-member-2 at 510: 17 bytes, group of 2, dump false, cut 8dde5010434b",
			"shop/v-kept-0 at 506: 15 bytes, group of 1, dump false",
			"shop/v-erased-0 at 501: 17 bytes, group of 1, dump false",
			"shop/reused at 490: 14 bytes, group of 1, dump false",
			"shop/reused at 256: 13 bytes, group of 1, dump false",
			"shop/dumped at 251: 7 bytes, group of 1, dump true",
			"shop/data at 240: 11 bytes, group of 2, dump false",
			"shop/wal at 240: 10 bytes, group of 2, dump false",
		},
		"42360354": {
			"shop/sealed at 1068: 13 bytes, group of 1, dump false",
			"shop/filled at 1053: 11 bytes, group of 1, dump false",
			"shop/dumped at 557: 7 bytes, group of 1, dump true",
			"shop/data at 552: 12 bytes, group of 2, dump false",
			"shop/wal at 552: 11 bytes, group of 2, dump false",
			"shop/v-waiting-0 at 548: 18 bytes, group of 1, dump false",
			"shop/v-returned-0 at 538: 19 bytes, group of 1, dump false",
			"shop/v-member-0 at 531: 17 bytes, group of 2, dump false, cut 452b2c86544f",
			"shop/v-member-1 at 531: 17 bytes, group of 1, dump false, cut 452b2c86544f",
			"shop/v-member-2 at 531: 17 bytes, group of 2, dump false, cut 452b2c86544f",
			"shop/v-kept-0 at 526: 15 bytes, group of 1, dump false",
			"shop/v-erased-0 at 522: 17 bytes, group of 1, dump false",
			"shop/reused at 514: 14 bytes, group of 1, dump false",
			"shop/reused at 267: 13 bytes, group of 1, dump false",
			"shop/dumped at 263: 7 bytes, group of 1, dump true",
			"shop/data at 243: 11 bytes, group of 2, dump false",
			"shop/wal at 243: 10 bytes, group of 2, dump false",
		},
	} {
		t.Run(commit, func(t *testing.T) { checkTarget(t, commit, want) })
	}
}

func checkTarget(t *testing.T, commit string, want []string) {
	passphrase := "the passphrase of " + commit
	unpacked := unpackFixture(t, filepath.Join("testdata", commit, "target.tar.gz"))
	target := vault.Dir{Path: filepath.Join(unpacked, "target")}
	catalog, err := vault.Catalog(t.Context(), target)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	repositories := map[string]*vault.Repository{}
	for _, b := range catalog {
		line := fmt.Sprintf("%s/%s at %d: %d bytes, group of %d, dump %v",
			b.Namespace, b.Claim, b.Revision, b.Bytes, b.GroupSize, b.Dump)
		if b.Cut != "" {
			line += ", cut " + b.Cut
		}
		got = append(got, line)
		if repositories[b.Repository] == nil {
			repositories[b.Repository], err = vault.Open(t.Context(), target, b.Repository, passphrase)
			if err != nil {
				t.Fatal(err)
			}
		}
		r := repositories[b.Repository]
		if files, err := restic.Verify(t.Context(), r, r.Key, b.Snapshot, func(_, _ int64) {}); files != 1 || err != nil {
			t.Errorf("%s has %d files, want 1: %v", b.Claim, files, err)
		}
		claim, err := r.ReadClaim(t.Context(), b)
		if err != nil || claim.Capacity != "1Mi" || !slices.Equal(claim.AccessModes, []string{"ReadWriteOnce"}) {
			t.Errorf("%s has the claim %+v: %v", b.Claim, claim, err)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the catalog has\n%q\nwant\n%q", got, want)
	}

	list := images.Keeper{Cluster: catalog[0].Cluster, Store: target, Passphrase: passphrase}.List(t.Context())
	wantNames := []string{"127.0.0.1:1/idle:1"}
	if commit == "42360354" {
		wantNames = append(wantNames, "cluster.local/shop/idle")
	}
	var names []string
	for _, image := range list.Images {
		name, _, _ := strings.Cut(image.Name, "@") // a namespace's image is saved under its digest
		names = append(names, name)
	}
	slices.Sort(names)
	if len(list.Problems) > 0 || !slices.Equal(names, wantNames) {
		t.Errorf("the images are %+v", list)
	}
}
