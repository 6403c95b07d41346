package server

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/server/internal/serverlist"
)

// TestStoredServersOfAnEarlierRelease reads which servers a release's nodes are known to have stored.
// cluster/backup/testdata/README.md describes the data.
func TestStoredServersOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"73b41a87", "42360354"} {
		saved, err := backup.Open("../backup/testdata/"+commit+"/saved.backup", []byte("the passphrase of "+commit))
		if err != nil {
			t.Fatal(err)
		}
		for _, node := range []string{"node", "other"} {
			if got := serverlist.Stored(saved.Store.View(), node); !slices.Equal(got, []string{"10.99.0.1:19876"}) {
				t.Errorf("%s: %s has stored %q", commit, node, got)
			}
		}
	}
}
