package cluster

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// errLate is the answer to a snapshot that is older than this server's state.
var errLate = errors.New("stale snapshot: this server has already applied later entries")

// late returns an error if a leader's snapshot ends before the last entry that is
// applied here. That happens when it was under way for long. Raft would install it: the
// state would go back, and acknowledged entries would be lost from the log.
func (t *Transport) late(req *raft.InstallSnapshotRequest) error {
	f := t.applied.Load()
	if f == nil {
		return nil
	}
	if applied := (*f)(); req.LastLogIndex < applied {
		return fmt.Errorf("%w: it ends at entry %d, and entry %d is applied", errLate, req.LastLogIndex, applied)
	}
	return nil
}

// screen returns the call for Raft, or an error for a late snapshot. It is checked a
// second time when Raft begins to read the snapshot, because entries may have been
// applied while the call waited.
func (t *Transport) screen(rpc raft.RPC) (raft.RPC, error) {
	req, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if !ok {
		return rpc, nil
	}
	if err := t.late(req); err != nil {
		t.countInstall(err)
		return rpc, err
	}
	rpc.Reader = &screenedReader{Reader: rpc.Reader, late: func() error { return t.late(req) }, count: t.countInstall}
	return rpc, nil
}

func (t *Transport) countInstall(err error) {
	if err != nil {
		t.lateInstalls.Add(1)
		return
	}
	t.installs.Add(1)
}

// screenedReader checks a snapshot when Raft begins to read it. Raft reads it on the
// same goroutine that applies entries, so nothing more is applied between this check
// and the installation. After an error Raft reads the rest and throws it away.
type screenedReader struct {
	io.Reader
	late  func() error
	count func(error)
	begun bool
}

// Read reads the snapshot. The first call returns an error if the snapshot is late.
func (r *screenedReader) Read(p []byte) (int, error) {
	if !r.begun {
		r.begun = true
		err := r.late()
		r.count(err)
		if err != nil {
			return 0, err
		}
	}
	return r.Reader.Read(p)
}
