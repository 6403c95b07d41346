package transport

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// TestUnreadableEntryIsNeverSent: Raft gets an entry of term 0 in place of one that is damaged.
func TestUnreadableEntryIsNeverSent(t *testing.T) {
	for _, req := range []*raft.AppendEntriesRequest{
		{PrevLogEntry: 4, PrevLogTerm: 1, Entries: []*raft.Log{{Index: 5, Term: 1}, {Index: 6, Type: raft.LogNoop}}},
		{PrevLogEntry: 4, Entries: []*raft.Log{{Index: 5, Term: 1}}},
	} {
		if _, _, err := batchOf(nil, req, 0); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("%+v: %v", req, err)
		}
	}
}

// TestBatchesAreLimitedByBytes: Raft holds no large entry, and a batch commits only what it covers.
func TestBatchesAreLimitedByBytes(t *testing.T) {
	t.Parallel()
	const first, last = 4, 8
	memory := raft.NewInmemStore()
	for index := uint64(first); index <= last; index++ {
		if err := memory.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, maxBatchBytes/2)}); err != nil {
			t.Fatal(err)
		}
	}
	store := disk.New(disk.Config{Files: &storage.Files{Log: memory}, Raft: func() *raft.Raft { return nil }, Logger: hclog.NewNullLogger()})
	log := placeholderLog{store, func() uint64 { return last }}
	req := &raft.AppendEntriesRequest{PrevLogEntry: first - 1, PrevLogTerm: 1, LeaderCommitIndex: last}
	for index := uint64(first); index <= req.LeaderCommitIndex; index++ {
		entry := new(raft.Log)
		if err := log.GetLog(index, entry); err != nil || len(entry.Data) > maxInlineBytes {
			t.Fatalf("entry %d has %d bytes: %v", index, len(entry.Data), err)
		}
		req.Entries = append(req.Entries, entry)
	}
	total := 0
	for sent := 0; sent < len(req.Entries); {
		batch, size, err := batchOf(store, req, sent)
		if err != nil {
			t.Fatal(err)
		}
		end := batch.Entries[len(batch.Entries)-1].Index
		if size > maxBatchBytes+maxInlineBytes || batch.PrevLogEntry != first-1+uint64(sent) || batch.LeaderCommitIndex != end {
			t.Errorf("a batch of %d bytes follows entry %d, ends at %d and commits %d", size, batch.PrevLogEntry, end, batch.LeaderCommitIndex)
		}
		sent, total = sent+len(batch.Entries), total+size
	}
	if total < 5*maxBatchBytes/2 {
		t.Errorf("the batches have only %d bytes", total)
	}
}

func TestUnappliedEntryIsWhole(t *testing.T) {
	log := placeholderLog{memoryDisk(t), func() uint64 { return 0 }}
	var got raft.Log
	err := errors.Join(log.StoreLog(&raft.Log{Index: 1, Term: 1, Data: make([]byte, 2*maxInlineBytes)}), log.GetLog(1, &got))
	if err != nil || len(got.Data) != 2*maxInlineBytes {
		t.Errorf("the entry has %d bytes: %v", len(got.Data), err)
	}
}

// Raft counts every entry that is left in a successful request towards its quorum.
func TestOnlyAcceptedBatchesCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, v := connected(t)
		go playRaft(v, func(batch *raft.AppendEntriesRequest) bool { return batch.PrevLogEntry == 1 })
		req := entries(2, 1, 1, 3)
		req.Entries[0].Data = make([]byte, maxBatchBytes)
		var resp raft.AppendEntriesResponse
		if err := x.AppendEntries("v", "v:1", req, &resp); err != nil || !resp.Success || len(req.Entries) != 1 {
			t.Errorf("success %v for %d entries, want 1: %v", resp.Success, len(req.Entries), err)
		}
	})
}

// Each batch costs a follower five syncs, so 40 MB must take few, whatever the size of the entries.
func TestCatchUpTakesFewBatches(t *testing.T) {
	for _, size := range []int{2 << 10, 4 << 10, 17 << 10} {
		synctest.Test(t, func(t *testing.T) {
			x, v := connected(t)
			applied, data := uint64(40e6/size), make([]byte, size)
			host := noHost(time.Second)
			host.Disk = memoryDisk(t)
			host.Applied = func() uint64 { return applied }
			req := entries(2, 0, 0, 0)
			for index := uint64(1); index <= applied+3; index++ {
				entry := &raft.Log{Index: index, Term: 1, Data: data}
				if err := host.Disk.LogStore.StoreLog(entry); err != nil {
					t.Fatal(err)
				}
				if index <= MaxEntries {
					req.Entries = append(req.Entries, entry)
				}
			}
			x.Attach(*host)
			var batches, stored atomic.Uint64
			go playRaft(v, func(batch *raft.AppendEntriesRequest) bool {
				batches.Add(1)
				continues := batch.PrevLogEntry == stored.Swap(batch.Entries[len(batch.Entries)-1].Index)
				return continues && !slices.ContainsFunc(batch.Entries, func(e *raft.Log) bool { return len(e.Data) != size })
			})
			var resp raft.AppendEntriesResponse
			err := x.AppendEntries("v", "v:1", req, &resp)
			if reported := req.Entries[len(req.Entries)-1].Index; err != nil || !resp.Success || reported != applied || stored.Load() != applied {
				t.Errorf("entries of %d bytes: %d were stored and %d reported, want %d: %v", size, stored.Load(), reported, applied, err)
			}
			if batches.Load() > 6 {
				t.Errorf("entries of %d bytes take %d batches", size, batches.Load())
			}
		})
	}
}
