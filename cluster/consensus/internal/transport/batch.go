package transport

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// Raft limits a request by its number of entries, and with group commit one entry can have
// megabytes. So Raft gets placeholders for large entries, and the transport reads them from
// the log while it sends the request in batches that are limited by bytes.

const (
	// MaxEntries is the most that Raft puts into one request.
	MaxEntries = 512
	// maxBatchBytes ends a batch. The entry that exceeds it still belongs to the batch.
	maxBatchBytes = storage.CatchUpBatchBytes
	// maxInlineBytes is the largest entry that Raft holds itself, MaxEntries at a time.
	maxInlineBytes = 8 << 10
	// logPlaceholder is the type of an entry whose data was left in the log.
	logPlaceholder raft.LogType = 255
)

// placeholderLog returns placeholders for large entries that are applied already. Raft reads
// those only to compare their terms or to pass them to the transport, and they never change.
type placeholderLog struct {
	*disk.Store
	applied func() uint64
}

// GetLog reads an entry or its placeholder.
func (l placeholderLog) GetLog(index uint64, entry *raft.Log) error {
	if err := l.Store.GetLog(index, entry); err != nil {
		return err
	}
	if len(entry.Data) > maxInlineBytes && index <= l.applied() {
		*entry = raft.Log{Index: entry.Index, Term: entry.Term, Type: logPlaceholder}
	}
	return nil
}

// batchOf returns a request for some of req's entries, from the given position on, and their size.
func batchOf(log raft.LogStore, req *raft.AppendEntriesRequest, from int) (_ *raft.AppendEntriesRequest, size int, _ error) {
	if req.PrevLogEntry > 0 && req.PrevLogTerm == 0 || slices.ContainsFunc(req.Entries, func(e *raft.Log) bool { return e.Term == 0 }) {
		return nil, 0, fmt.Errorf("entries from %d on: %w", req.PrevLogEntry, storage.ErrDamaged) // see disk.Config.Unreadable
	}
	batch := *req
	batch.Entries = nil
	if from > 0 {
		batch.PrevLogEntry, batch.PrevLogTerm = req.Entries[from-1].Index, req.Entries[from-1].Term
	}
	for _, entry := range req.Entries[from:] {
		if size >= maxBatchBytes {
			// A follower commits up to the end of its own log, which may go on with other entries.
			batch.LeaderCommitIndex = min(batch.LeaderCommitIndex, entry.Index-1)
			break
		}
		if entry.Type == logPlaceholder {
			index := entry.Index
			entry = new(raft.Log)
			if err := log.GetLog(index, entry); err != nil {
				return nil, 0, fmt.Errorf("read entry %d: %w", index, err)
			}
		}
		batch.Entries = append(batch.Entries, entry)
		size += disk.EntryOverhead + len(entry.Data)
	}
	return &batch, size, nil
}

// sendBatches sends a request and waits for each batch's response. If only the first batches
// succeed, it cuts req down to them and reports success: Raft then notes the progress, and meets
// the failure with its next request.
//
// A follower that accepts a full request lags. A request of small entries would cost it as many syncs as a whole batch,
// so req then grows up to the entry that was applied at the start. Applied entries never change while this server leads.
func (t *Transport) sendBatches(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	host := t.layer.host.Load()
	var end uint64
	if len(req.Entries) == MaxEntries {
		end = host.Applied()
	}
	for sent := 0; ; {
		var response raft.AppendEntriesResponse
		count, err := t.sendBatch(id, target, req, sent, &response)
		if err != nil || !response.Success {
			if sent == 0 {
				*resp = response
				return err
			}
		} else {
			*resp = response
			req.Entries = extend(host.Disk, req.Entries, end)
			if sent += count; sent < len(req.Entries) && host.Leads(req.Term) {
				continue
			}
		}
		req.Entries = req.Entries[:sent]
		return nil
	}
}

// extend appends the placeholders for one more batch, up to the entry end.
func extend(log raft.LogStore, entries []*raft.Log, end uint64) []*raft.Log {
	for size := 0; size < maxBatchBytes && len(entries) > 0; {
		var entry raft.Log
		next := entries[len(entries)-1].Index + 1
		if next > end || log.GetLog(next, &entry) != nil { // Raft meets that error with its next request
			break
		}
		entries = append(entries, &raft.Log{Index: next, Term: entry.Term, Type: logPlaceholder})
		size += disk.EntryOverhead + len(entry.Data)
	}
	return entries
}

func (t *Transport) sendBatch(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, from int, resp *raft.AppendEntriesResponse) (count int, err error) {
	batch, _, err := batchOf(t.layer.host.Load().Disk, req, from)
	if err != nil {
		return 0, err
	}
	batch.Leader = t.layer.host.Load().stamp(batch.Leader, batch.PrevLogEntry, batch.PrevLogTerm)
	return len(batch.Entries), t.NetworkTransport.AppendEntries(id, t.route(id, target), batch, resp)
}

// batchingPipeline splits the requests of a pipeline. Raft reads one response for each batch.
type batchingPipeline struct {
	raft.AppendPipeline
	host *Host
}

// AppendEntries returns the future of the last batch.
func (p batchingPipeline) AppendEntries(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	for sent := 0; ; {
		batch, _, err := batchOf(p.host.Disk, req, sent)
		if err != nil {
			return nil, err
		}
		batch.Leader = p.host.stamp(batch.Leader, batch.PrevLogEntry, batch.PrevLogTerm)
		future, err := p.AppendPipeline.AppendEntries(batch, new(raft.AppendEntriesResponse))
		if sent += len(batch.Entries); err != nil || sent == len(req.Entries) {
			return future, err
		}
		if !p.host.Leads(req.Term) {
			return nil, quorum.ErrNotLeader
		}
	}
}
