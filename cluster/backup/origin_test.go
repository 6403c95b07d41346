package backup

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

func TestRestoreAndVerifyReadFromTheOrigin(t *testing.T) {
	cluster := newSteppedCluster(t)
	store, bucket := newFlakyBucket(cluster)
	cluster.must(cluster.step(cluster.keeper(KindS3, bucket, 1), 0))
	store.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		revoked := strings.Contains(r.Header.Get("Authorization"), "revoked")
		if revoked {
			w.WriteHeader(http.StatusForbidden)
		}
		return revoked
	})
	server := httptest.NewServer(store)
	defer server.Close()
	access := func(url, key string) S3 {
		return S3{URL: url, Endpoint: server.URL, Region: "test", AccessKey: key, SecretKey: "s"}
	}
	given := access("s3://backups", "new")
	temporary := given
	temporary.SessionToken = "token"
	for name, c := range map[string]struct {
		stored, given     S3
		replaced, refused bool
	}{
		"the same key":            {stored: given, given: given},
		"a second key":            {stored: access("s3://backups", "valid"), given: temporary},
		"a new key":               {stored: access("s3://backups", "revoked"), given: given, replaced: true},
		"a copied bucket":         {stored: access("s3://original/prod", "valid"), given: given, replaced: true},
		"only a key that expires": {stored: access("s3://backups", "revoked"), given: temporary, refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			old := newSteppedCluster(t)
			schedule := policy{Version: 1, Interval: time.Hour, Count: 3, S3: &c.stored, Passphrase: "pass", Volumes: true}
			data, err := json.Marshal(schedule)
			old.must(err)
			old.write(fsm.Op{Verb: fsm.Create, Key: policyKey, UID: "schedule", Data: data})
			b := old.state
			change, err := b.SetOrigin(t.Context(), c.given)
			if (change != nil) != c.replaced || (err != nil) != c.refused {
				t.Fatalf("change %+v, error %v", change, err)
			}
			if change != nil && change.Passphrase != "" {
				t.Error("the change would take back a passphrase that was set after the backup")
			}
			want := c.stored
			if c.replaced {
				want = c.given
			}
			reader, err := b.VolumeReader()
			old.must(err)
			_, err = b.Restore(RestoreConfig{DataDir: t.TempDir(), Name: "s", Address: "127.0.0.1:1", Now: old.now})
			old.must(err)
			restored, err := readPolicy(b.Store.View())
			old.must(err)
			if *reader.S3 != want || *restored.S3 != want || restored.Passphrase != "pass" || !restored.Volumes {
				t.Errorf("verify reads %+v, and the cluster %+v with %+v; want %+v", reader.S3, restored.S3, restored, want)
			}
		})
	}
}
