package storage

import (
	"reflect"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// Raft's three writes, which earlier releases make, must leave the same values.
func TestSetVoteIsOneTransaction(t *testing.T) {
	if f, _ := reflect.TypeFor[raftboltdb.BoltStore]().FieldByName("conn"); f.Type != reflect.TypeFor[*bbolt.DB]() {
		t.Fatal("raft-boltdb has changed: adapt the function database")
	}
	want, _ := testServer(t)
	must(t, want.Stable.SetUint64([]byte(KeyTerm), 5), want.Stable.SetUint64([]byte(keyVoteTerm), 5), want.Stable.Set([]byte(keyCandidate), []byte("s3")))
	s, dir := testServer(t)
	transactions := func() uint64 {
		m, err := (&boltFile{r: s.file.store.Load().file}).metas()
		must(t, err)
		return m.txid
	}
	before := transactions()
	must(t, s.SetVote(5, []byte("s3")))
	if n := transactions() - before; n != 1 {
		t.Errorf("a vote took %d transactions", n)
	}
	must(t, s.Close())
	again, err := openDir(dir)
	must(t, err)
	defer func() { must(t, again.Close()) }()
	if !reflect.DeepEqual(s.file.values, want.file.values) || !reflect.DeepEqual(again.file.values, want.file.values) {
		t.Errorf("in memory %q, on disk %q, want %q", s.file.values, again.file.values, want.file.values)
	}
	must(t, again.SetVote(4, []byte("s2")))
	if term, err := again.term(); term != 5 {
		t.Errorf("the term went back to %d, %v", term, err)
	}
}
