package transport

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
	"github.com/shepherd-project/shepherd/cluster/internal/snapshottest"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// connected returns the transports of x and of v, which is at v:1.
func connected(t *testing.T) (x, v *Transport) {
	network := simnet.New(1)
	x, v = New(network.RaftLayer("x", "x:1"), time.Second, nil), New(network.RaftLayer("v", "v:1"), time.Second, nil)
	t.Cleanup(func() {
		if err := errors.Join(x.Close(), v.Close()); err != nil {
			t.Error(err)
		}
	})
	return x, v
}

func memoryDisk(t *testing.T) *disk.Store {
	cfg, memory := storage.DefaultConfig(), raft.NewInmemStore()
	cfg.Log, cfg.Stable, cfg.Snapshots = memory, memory, snapshottest.NewStore()
	files, err := storage.Open(&cfg, "v", hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	return disk.New(disk.Config{Files: files, Raft: func() *raft.Raft { return nil }, Logger: hclog.NewNullLogger()})
}

// playRaft responds to AppendEntries in place of Raft's main loop, until the transport is closed.
func playRaft(t *Transport, accepts func(*raft.AppendEntriesRequest) bool) {
	for {
		select {
		case rpc := <-t.Consumer():
			rpc.Respond(&raft.AppendEntriesResponse{Success: accepts(rpc.Command.(*raft.AppendEntriesRequest))}, nil)
		case <-t.closed:
			return
		}
	}
}

// It also pins that the library gives the fast path only what isHeartbeat accepts.
func TestHeartbeatOfANewTermGoesToTheMainLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, v := connected(t)
		host := noHost(time.Second)
		host.Disk = memoryDisk(t)
		if err := host.Disk.SetUint64([]byte(storage.KeyTerm), 2); err != nil {
			t.Fatal(err)
		}
		v.Attach(*host)
		v.SetHeartbeatHandler(func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil) })
		go playRaft(v, func(*raft.AppendEntriesRequest) bool { return false })
		for i, req := range []*raft.AppendEntriesRequest{
			entries(2, 0, 0, 0), entries(3, 0, 0, 0), entries(2, 1, 1, 1), entries(2, 0, 0, 1), {RPCHeader: header("x"), Term: 2, LeaderCommitIndex: 1},
		} {
			var resp raft.AppendEntriesResponse
			if err := x.AppendEntries("v", "v:1", req, &resp); err != nil || resp.Success != (i == 0) {
				t.Errorf("request %d: on the fast path: %v, %v", i, resp.Success, err)
			}
		}
	})
}

func TestCallBeforeTheStartIsChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, v := connected(t)
		time.AfterFunc(time.Second/2, func() {
			host := noHost(time.Second)
			host.CheckSender = func(s raft.Server) error { return errors.New("refused " + string(s.ID)) }
			v.Attach(*host)
			playRaft(v, func(*raft.AppendEntriesRequest) bool { return true })
		})
		if err := x.AppendEntries("v", "v:1", entries(2, 1, 1, 2), &raft.AppendEntriesResponse{}); err == nil || err.Error() != "refused x" {
			t.Errorf("got %v, want the host's refusal", err)
		}
	})
}
