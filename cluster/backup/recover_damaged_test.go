package backup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

const lostPeer = "b-00000002"

// serverWithDamagedSnapshot has the entries 1 to 3, and a snapshot with a flipped bit in its state. Its peer has no port.
func serverWithDamagedSnapshot(t *testing.T, snapshotAt uint64) RecoverConfig {
	t.Helper()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	const address = "127.0.0.1:0"
	c := RecoverConfig{DataDir: t.TempDir(), Store: fsm.DefaultConfig(), Now: time.Now(), Logger: hclog.NewNullLogger()}
	h, err := join.OpenHome(c.DataDir)
	check(err)
	check(h.Begin("a", address, c.Now), h.Complete([]string{"127.0.0.1"}, time.Hour, c.Now), h.Opened())
	files, err := storage.Open((&recovery{cfg: c}).storageConfig(), h.ID(), c.Logger)
	check(err)
	members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(h.ID()), Address: address}, {ID: lostPeer, Address: address}}}
	check(files.SetVote(1, []byte(h.ID())), files.Log.StoreLogs([]*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)},
		{Index: 2, Term: 1, Type: raft.LogNoop},
		{Index: 3, Term: 1, Type: raft.LogNoop},
	}))
	_, transport := raft.NewInmemTransport("")
	sink, err := files.Snapshots.Create(1, snapshotAt, 1, members, 1, transport)
	check(err)
	plain, err := fsm.New(c.Store).Snapshot()
	check(err)
	key, _ := h.Keys.Keys().Newest()
	check(seal.NewSnapshot(plain, key).Persist(sink), sink.Close(), files.Close(), h.Close())

	path := filepath.Join(c.DataDir, storage.SnapshotDir, sink.ID(), "state.bin")
	state, err := os.ReadFile(path)
	check(err)
	state[len(state)-1] ^= 1
	check(os.WriteFile(path, state, 0o600))
	return c
}

// A server that has left its peers behind takes no repair from them.
func TestRefusedRecoveryKeepsThePeers(t *testing.T) {
	t.Parallel()
	c := serverWithDamagedSnapshot(t, 5)
	if _, err := Recover(t.Context(), c); !errors.Is(err, errLoss) {
		t.Errorf("without AcceptLoss: %v", err)
	}
	h, err := join.OpenHome(c.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	if h.LeftBehind(lostPeer) {
		t.Error("the refusal has left the peer behind")
	}
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	c.AcceptLoss, c.OnLoss = true, func(Loss) error { return nil }
	if r, err := Recover(t.Context(), c); err != nil || r.Index != 3 || len(r.Left) != 1 {
		t.Errorf("with AcceptLoss: %+v, %v", r, err)
	}
}

func TestRecoveryRecordsItsRepair(t *testing.T) {
	t.Parallel()
	c := serverWithDamagedSnapshot(t, 2)
	if r, err := Recover(t.Context(), c); err != nil || r.Index != 3 {
		t.Fatalf("%+v, %v", r, err)
	}
	if repairs, err := repairlog.Read(c.DataDir); err != nil || len(repairs) != 1 {
		t.Errorf("the repairs are %v, %v", repairs, err)
	}
}
