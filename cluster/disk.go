package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// disk stands between Raft and its files. A disk may be full for hours, until
// somebody frees space. So a write that fails must not end the process:
//
//	log    a leader that cannot write an entry steps down by itself. For a while
//	       this server then does not stand for election, so that one with a good
//	       disk leads. A follower's write is tried again with the leader's next
//	       entries. The only voter would lead again at once, and step down again, for
//	       ever. So it tries to write the first entry of its term until it succeeds,
//	       and refuses commands that are too large for what space is left. See fits.
//	term   Raft panics when it cannot store its term. So the write is tried again
//	       until it succeeds. Meanwhile the server gives no vote and accepts no
//	       entry, as if its disk were gone. Only Raft's main loop may wait there:
//	       if several did, the one that waits longest would write an old term over
//	       a newer one. See inTerm.
//	vote   the write fails, and the vote is not given.
//	cut    when Raft has deleted conflicting entries, it updates its last index only with
//	       the write that follows. So that write is tried again until it succeeds, too.
//
// Safe for concurrent use.
type disk struct {
	raft.LogStore
	raft.StableStore
	snapshots *storage.Snapshots
	// unreadable decides what Raft gets for a damaged entry.
	unreadable func(r *raft.Raft, index uint64, entry *raft.Log, damage error) error

	logger hclog.Logger
	retry  time.Duration // between two attempts to write the term
	rest   time.Duration // for how long a failure keeps this server from standing for election
	ending context.Context
	barred func() error // why this server must never lead; nil if it may
	pace   *pace
	letGo  atomic.Bool // a term was not written because the node stops: from then on no vote or entry may be written
	cut    atomic.Bool // the end of the log was deleted, and nothing was appended since

	terms sync.RWMutex // held while another term is written, and by inTerm
	term  uint64       // on the disk; 0: Raft has not started

	mu     sync.Mutex
	damage error     // a file is corrupt, and not repaired yet
	failed time.Time // the last failure
	why    error     // its reason; nil if no write has failed
	cause  error     // the same, but nil again after a success
	since  time.Time // the first failure since entries were written; zero if there was none
	short  int       // bytes of the smallest write that has failed since one as large succeeded; 0: none has
}

// errDisk is why this server does not ask for votes.
var errDisk = errors.New("a recent write to the Raft log failed")

// errNoRoom: a command was not given to Raft, because the disk has no room for it.
var errNoRoom = errors.New("the Raft log is not writable")

// newDisk watches over the stores. ending ends when the node stops.
func newDisk(ending context.Context, s *storage.Files, t Timing, barred func() error, logger hclog.Logger) *disk {
	return &disk{LogStore: s.Log, StableStore: s.Stable, snapshots: s.Snapshots, logger: logger.Named("disk"),
		retry: t.Round, rest: 4 * t.Election, ending: ending, barred: barred, pace: newPace(t, logger)}
}

// GetLog reads an entry.
func (d *disk) GetLog(index uint64, entry *raft.Log) error {
	err := d.LogStore.GetLog(index, entry)
	if r := d.pace.raft.Load(); r != nil && errors.Is(err, storage.ErrDamaged) {
		return d.unreadable(r, index, entry, err)
	}
	return err
}

// DeleteRange compacts the log, or deletes its end.
func (d *disk) DeleteRange(from, to uint64) error {
	if d.letGo.Load() {
		return ErrStopped
	}
	if err := d.LogStore.DeleteRange(from, to); err != nil {
		return err
	}
	if snapshot, _ := d.snapshots.Latest(); from > snapshot {
		d.cut.Store(true)
	}
	return nil
}

// StoreLog writes one entry.
func (d *disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// StoreLogs writes entries.
func (d *disk) StoreLogs(logs []*raft.Log) error {
	err := d.storeLogs(logs)
	cut := d.cut.Swap(false)
	for wait := d.retry; err != nil && (cut || logs[0].Type == raft.LogNoop && d.leadsAlone()); wait = min(2*wait, d.rest) {
		again := time.NewTimer(wait)
		select {
		case <-again.C:
			err = d.storeLogs(logs)
		case <-d.ending.Done():
			again.Stop()
			if cut {
				d.letGo.Store(true) // Raft must not vote with its stale last index
			}
			return err
		}
	}
	return err
}

func (d *disk) storeLogs(logs []*raft.Log) error {
	if d.letGo.Load() {
		return ErrStopped
	}
	size := 0
	for _, l := range logs {
		size += entryOverhead + len(l.Data)
	}
	err := d.note("write entries", size, func() error { return d.LogStore.StoreLogs(logs) })
	if err == nil {
		d.mu.Lock()
		d.since = time.Time{}
		d.mu.Unlock()
	}
	return err
}

// entryOverhead is what an entry takes beside its data, roughly, in bytes. Terms and votes
// take less: that they can be written does not mean that an entry can.
const entryOverhead = 64

// fits returns an error if this server leads alone and has no room for a command of that
// many bytes. Raft would step down over it, and small ones would have to wait, too. It
// only looks if a write of that size has failed.
func (d *disk) fits(size int) error {
	d.mu.Lock()
	short := d.short
	d.mu.Unlock()
	if short == 0 || size+entryOverhead < short || !d.leadsAlone() {
		return nil
	}
	trial := 4*size + 64<<10 // the file's pages hold entries before it that are written once more
	if err := d.note("write entries", trial, func() error { return d.StableStore.Set(keyTrial, make([]byte, trial)) }); err != nil {
		return fmt.Errorf("%w: %w", errNoRoom, err)
	}
	return d.Set(keyTrial, []byte{0})
}

// leadsAlone tells whether this server leads, and no other one could.
func (d *disk) leadsAlone() bool {
	r := d.pace.raft.Load()
	return r != nil && r.State() == raft.Leader && len(voters(r.GetConfiguration().Configuration().Servers)) == 1
}

// IsMonotonic makes Raft drop the whole old log once a snapshot of the leader
// is installed. Otherwise it keeps TrailingLogs of it, and what follows the
// snapshot comes after a gap (https://github.com/hashicorp/raft/issues/697).
func (d *disk) IsMonotonic() bool { return true }

// Set writes a part of the vote.
func (d *disk) Set(key, value []byte) error {
	if d.letGo.Load() {
		return ErrStopped
	}
	return d.note("write "+string(key), len(value), func() error { return d.StableStore.Set(key, value) })
}

// SetUint64 writes the term, or a part of the vote.
func (d *disk) SetUint64(key []byte, value uint64) error {
	write := func() error {
		return d.note("write "+string(key), 8, func() error { return d.StableStore.SetUint64(key, value) })
	}
	switch {
	case string(key) == storage.KeyTerm:
		d.setTerm(value, write)
		return nil
	case d.letGo.Load():
		return ErrStopped
	}
	return write()
}

// setTerm writes another term. It tries again for as long as that takes.
//
// If the node stops meanwhile it gives up, so that Raft can end. The term is then not
// on the disk, so nothing may be promised in it: all later votes and entries are refused.
func (d *disk) setTerm(term uint64, write func() error) {
	if term == d.term { // nobody but Raft's main loop changes it
		return
	}
	d.terms.Lock()
	defer d.terms.Unlock()
	for !d.letGo.Load() {
		if write() == nil {
			d.term = term
			return
		}
		again := time.NewTimer(d.retry)
		select {
		case <-again.C:
		case <-d.ending.Done():
			again.Stop()
			d.letGo.Store(true)
		}
	}
}

// inTerm runs f if the term is on the disk, and keeps it there until f returns. It
// reports whether f ran. f must not wait.
func (d *disk) inTerm(term uint64, f func()) bool {
	if !d.terms.TryRLock() {
		return false
	}
	defer d.terms.RUnlock()
	if term != d.term {
		return false
	}
	f()
	return true
}

// note writes, and remembers whether that failed and how long it took. It returns the
// error unchanged, because Raft compares some errors.
func (d *disk) note(what string, size int, write func() error) error {
	begun := time.Now()
	err := write()
	if err == nil {
		d.pace.wrote(time.Since(begun))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case err != nil:
		if d.since.IsZero() {
			d.since = time.Now()
		}
		if d.short == 0 {
			d.logger.Error("cannot "+what+": "+remedy(err)+"; this server then recovers automatically", "error", err)
		}
		if d.short == 0 || size < d.short {
			d.short = size
		}
		d.failed, d.why, d.cause = time.Now(), err, err
	default:
		d.cause = nil
		if d.short > 0 && size >= d.short {
			d.logger.Info("the disk is writable again", "after", d.why)
			d.short = 0
		}
	}
	return err
}

// remedy is what an administrator has to do after a write has failed.
func remedy(err error) string {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return "free space on the file system of the data directory"
	case errors.Is(err, syscall.EROFS):
		return "make the file system of the data directory writable"
	}
	return "check the disk"
}

// problem is what is wrong with the disk, or nil.
func (d *disk) problem() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.damage != nil {
		return fmt.Errorf("%w; this server is repairing it", d.damage)
	}
	if d.cause == nil {
		return nil
	}
	return fmt.Errorf("the Raft log cannot be written: %w", d.cause)
}

// setDamage notes a corrupt file, or with nil that there is none. It reports whether there was none before.
func (d *disk) setDamage(err error) (first bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	first, d.damage = d.damage == nil, err
	return first
}

// failing is why no entry could be written for that long, or nil. That a term or a vote
// was written meanwhile does not count: they are small.
func (d *disk) failing(long time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.since.IsZero() || time.Since(d.since) < long {
		return nil
	}
	return fmt.Errorf("the Raft log cannot be written: %w", d.why)
}

// maxReason bounds what is told to others about a failure, in bytes.
const maxReason = 200

// lately is why a write has failed a moment ago, "" if none has. A later success does
// not count at once: on a full disk small writes may succeed between large ones that
// fail.
func (d *disk) lately() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.why == nil || time.Since(d.failed) >= 2*d.rest {
		return ""
	}
	text := d.why.Error()
	return text[:min(len(text), maxReason)]
}

// unwritable says why no write can be committed now: the voters that can write to their
// logs are no majority. It is nil if they are one.
func (n *Node) unwritable() error {
	all := voters(n.servers())
	reasons := n.detector.diskFailures()
	if why := n.disk.lately(); why != "" {
		reasons[raft.ServerID(n.cfg.ID)] = why
	}
	var whose []string
	for _, s := range all {
		if why := reasons[s.ID]; why != "" {
			whose = append(whose, ServerName(string(s.ID))+": "+why)
		}
	}
	if len(all)-len(whose) >= majority(len(all)) {
		return nil
	}
	return fmt.Errorf("the Raft logs of %d of %d voters cannot be written: %s", len(whose), len(all), strings.Join(whose, "; "))
}

// fit returns an error while this server should not lead. That always ends after a
// while: if all disks were bad and are good again, one server has to try.
func (d *disk) fit() error {
	if err := d.barred(); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cause == nil || time.Since(d.failed) >= d.rest {
		return nil
	}
	return fmt.Errorf("%w: %w", errDisk, d.cause)
}

// notWritten reports errors after which nothing of an entry is on the disk, because the
// file system refused the write itself. After an fsync that failed, some of it may be.
func notWritten(err error) bool {
	var at *fs.PathError
	return errors.As(err, &at) && at.Op == "write" &&
		(errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EROFS))
}
