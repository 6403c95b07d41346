package backup

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestRestoreReleasesNodeNames(t *testing.T) {
	t.Parallel()
	path, _ := backupOf(t, 1, "")
	b, err := Open(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	cmd := fsm.Command{Term: 3, Time: 2}
	for _, node := range []string{"blank", "old"} {
		cmd.Ops = append(cmd.Ops, fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: "nodes", Name: node}, UID: node, Data: []byte("{}")},
			fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: fsm.ReservationResource, Name: "nodename/" + node}, UID: "name-" + node, Data: []byte(`{"version":1,"keyHash":"then"}`)})
	}
	b.Store.Apply(&raft.Log{Index: 8, Term: 3, Data: fsm.EncodeEntry([]fsm.Command{cmd})})
	if _, err := b.RestoreReleasing(RestoreConfig{DataDir: t.TempDir(), Name: "s", Address: "127.0.0.1:9876", Now: time.Now()}, []string{"blank", "unknown"}); err != nil {
		t.Fatal(err)
	}
	view := b.Store.View()
	if err := join.CheckNodeKey(view, "blank", "now"); err != nil || view.Count("nodes", "") != 2 {
		t.Errorf("the released name: %v, with %d Nodes", err, view.Count("nodes", ""))
	}
	if err := join.CheckNodeKey(view, "old", "now"); !errors.Is(err, join.ErrNodeName) {
		t.Errorf("a name that was not released: %v, want ErrNodeName", err)
	}
}
