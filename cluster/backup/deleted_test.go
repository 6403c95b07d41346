package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

func (c *steppedCluster) create(groupResource string, o object) fsm.Op {
	data, err := resource.Encode(o)
	c.must(err)
	key := fsm.Key{Resource: groupResource, Namespace: o.GetNamespace(), Name: o.GetName()}
	op := fsm.Op{Verb: fsm.Create, Key: key, UID: o.GetName(), Data: data}
	c.write(op)
	return op
}

func TestDeletedNamespaceWaitsForSpaceAndIsEncrypted(t *testing.T) {
	const passphrase, secret = "a passphrase that a user has chosen", "the key of the volume"
	c := newSteppedCluster(t)
	c.write(fsm.Op{Verb: fsm.Create, Key: policyKey, UID: "p", Data: []byte(`{"version":1,"keep":1,"passphrase":"` + passphrase + `"}`)})
	namespace := c.create("namespaces", &corev1.Namespace{Name: "shop"})
	c.create("secrets", &corev1.Secret{Namespace: "shop", Name: "key", Data: map[string][]byte{"key": []byte(secret)}})
	namespace.Verb, namespace.Deleting = fsm.Update, true
	c.write(namespace)
	c.now = time.Unix(0, 0) // the entries have no time

	var free uint64 = minFree
	disk := &Disk{
		DataDir: t.TempDir(), Holds: func(string) (bool, error) { return true, nil },
		Free: func(string) (uint64, error) { return free, nil }, Size: func(string) (uint64, error) { return 1 << 40, nil },
	}
	source := &Source{CA: c.state.CA, Store: c.state.Store, Cluster: c, Name: "s", Logger: hclog.NewNullLogger()}
	d := newDeletions(source, disk)
	entries, err := d.entries(t.Context(), "shop")
	if c.must(err); len(entries) > 0 || len(d.problems()) != 1 {
		t.Fatalf("on a full disk: %v, and the problems %v", entries, d.problems())
	}
	free *= 2
	for _, d := range []*deletions{d, newDeletions(source, disk)} { // the second has restarted, and replays the deletion
		entries, err = d.entries(t.Context(), "shop")
		if c.must(err); len(entries) != 1 || d.problems() != nil {
			t.Fatalf("with space: %v, and the problems %v", entries, d.problems())
		}
	}

	path := filepath.Join(d.dir().Path, entries[0].Name)
	last, err := ParsePassphrase(passphraseText("a later one", []string{passphrase})).OpenDeleted(path)
	if c.must(err); len(last.Objects) != 2 || !bytes.Contains(last.Objects[1].Data, []byte(secret)) {
		t.Errorf("the state has %v", last.Objects)
	}
	if stored, err := os.ReadFile(path); err != nil || bytes.Contains(stored, []byte("secrets")) {
		t.Errorf("the file is plain, or unreadable: %v", err)
	}
	old := OldServers{ClusterID: c.state.CA.ClusterID(), DataDir: disk.DataDir, Namespaces: []string{"shop"}}
	if ends := old.readEnds(c.state.Store.View()); len(ends) != 1 || ends[0].UID != "shop" {
		t.Errorf("a restore of the cluster reads %v", ends)
	}
	if _, err := ParsePassphrase([]byte("another")).OpenDeleted(path); err == nil {
		t.Error("another passphrase opens it")
	}
	if _, err := Open(path, []byte(passphrase)); err == nil || !strings.Contains(err.Error(), "only the deleted namespace shop") {
		t.Errorf("as the backup of a cluster: %v", err)
	}

	c.now = c.now.Add(8 * 24 * time.Hour)
	if entries, err = d.entries(t.Context(), "shop"); err != nil || len(entries) > 0 {
		t.Errorf("after 8 days: %v, %v", entries, err)
	}
}
