package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Salvage is what is sound in the files of a stopped server. Peers fill the gaps, and Rebuild
// then writes files that are equivalent to the undamaged ones, so the server keeps its ID and
// needs no quorum. That works as long as the votes and the end of the log are known. The
// rules are those of Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage".
//
// It holds the log in memory. One goroutine changes it; others may read it as a Copy meanwhile.
type Salvage struct {
	// Damage is what Inspect found.
	Damage []*Damage
	// Lost is why the files cannot be rebuilt, or nil.
	Lost error

	id, path string
	dir      *snapshotDir
	verify   DeepVerifier
	values   map[string][]byte // as they are stored
	raw      map[uint64][]byte // the stored bytes of damaged entries
	newest   raft.SnapshotMeta // by its name; it may be damaged
	// replaced is the log that a damaged snapshot has replaced. Only a SoundPart can use its entries.
	replaced map[uint64]*raft.Log

	mu       sync.Mutex
	entries  map[uint64]*raft.Log
	last     uint64            // of the log, or of the newest snapshot
	snapshot raft.SnapshotMeta // the newest sound one; zero if there is none
}

// Copy is the sound part of one server's log and snapshots.
type Copy interface {
	// Entries yields those that are there and sound, from first to last, in order.
	Entries(first, last uint64, yield func(*raft.Log) error) error
	// Snapshot opens the newest snapshot. All results are nil unless it ends after the index.
	Snapshot(after uint64) (*raft.SnapshotMeta, io.ReadCloser, error)
}

// DeepVerifier authenticates snapshots too.
type DeepVerifier interface {
	Verifier
	VerifySnapshot(io.Reader) error
}

// Inspect reads all files of the stopped server with this ID, and decrypts all their data.
func Inspect(dataDir, id string, v DeepVerifier) (*Salvage, error) {
	dir, err := openSnapshotDir(dataDir, math.MaxInt, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	s := &Salvage{
		id: id, path: filepath.Join(dataDir, LogFile), dir: dir, verify: v,
		raw: map[uint64][]byte{}, entries: map[uint64]*raft.Log{},
	}
	if err := s.readLog(id); err != nil {
		return nil, err
	}
	if err := s.readSnapshots(); err != nil {
		return nil, err
	}
	s.checkVotes(id)
	if gap := s.gap(); gap > 0 && len(s.Damage) == 0 {
		s.Damage = append(s.Damage, &Damage{Path: dir.path, Err: fmt.Errorf("neither a snapshot nor %s has entry %d", LogFile, gap)})
	}
	return s, nil
}

// blame names the file of an error in the log: the journal if the error says so, and else bbolt's.
func (s *Salvage) blame(err error) *Damage {
	if d, ok := errors.AsType[*Damage](err); ok {
		return d
	}
	return &Damage{Path: s.path, Err: err}
}

// found notes damage in the log. Only the first finding of each file is reported.
func (s *Salvage) found(err error) {
	found := s.blame(err)
	if !slices.ContainsFunc(s.Damage, func(d *Damage) bool { return d.Path == found.Path }) {
		s.Damage = append(s.Damage, found)
	}
}

func (s *Salvage) lose(err error) {
	s.found(err)
	if s.Lost == nil {
		s.Lost = s.blame(err)
	}
}

func errTermOrder(term, before uint64) error {
	return fmt.Errorf("its term %d follows term %d", term, before)
}

func (s *Salvage) readSnapshots() error {
	sound, bad, err := s.dir.scrub(s.verify.VerifySnapshot)
	if err != nil {
		return err
	}
	names, err := s.dir.names()
	if err != nil {
		return err
	}
	if s.Damage = append(s.Damage, bad...); len(sound) > 0 {
		s.snapshot = *sound[0]
	}
	if len(names) > 0 {
		s.newest = *names[0]
		_, err := s.dir.meta(s.newest.ID)
		if e := s.entries[s.newest.Index]; err != nil && e != nil && e.Term != s.newest.Term {
			// Only a name says that the log was replaced. If it is wrong, acknowledged entries would be cut off.
			s.lose(fmt.Errorf("the unreadable snapshot %s contradicts it", s.newest.ID))
			return nil
		}
		read := s.entries
		if s.continueFrom(&s.newest) && s.snapshot.Index < s.newest.Index {
			s.replaced = read
		}
	}
	return nil
}

// continueFrom drops the log if it does not lead through the snapshot, which has replaced it then.
func (s *Salvage) continueFrom(m *raft.SnapshotMeta) (dropped bool) {
	if e := s.entries[m.Index]; s.last < m.Index || e != nil && e.Term != m.Term {
		s.entries, s.raw, s.last = map[uint64]*raft.Log{}, nil, m.Index
		return true
	}
	return false
}

func (s *Salvage) number(key string) uint64 { return storedNumber(s.values, key) }

func (s *Salvage) lastTerm() (term uint64) {
	for _, e := range s.entries {
		term = max(term, e.Term)
	}
	return term
}

// checkVotes replaces one damaged value. The term and the vote's term stand in for each other:
// the server goes on in the highest term that it has voted or stored an entry in, and gives no
// further vote in it. A later term that it had only heard of carries no promise.
func (s *Salvage) checkVotes(id string) {
	bad := 0
	for key, stored := range s.values {
		if _, err := checkValue(key, stored); err != nil {
			s.found(err)
			delete(s.values, key)
			bad++
		}
	}
	term, owner := s.number(KeyTerm), string(s.values[string(keyServerID)])
	switch {
	case owner == "":
		s.lose(errors.New("it is empty, and its votes are lost"))
	case owner != id:
		s.lose(fmt.Errorf("it belongs to server %q, not to %q", owner, id))
	case bad > 1, bad == 0 && term < s.lastTerm():
		s.lose(errors.New("its votes are lost"))
	case s.last < s.number(keyCommitted):
		s.lose(errEndsEarly(s.last, s.number(keyCommitted)))
	case bad == 1:
		s.closeTerm(max(term, s.number(keyVoteTerm), s.lastTerm(), s.newest.Term))
	}
}

// closeTerm moves the server to a term, in which it has voted for nobody.
func (s *Salvage) closeTerm(term uint64) {
	for key, value := range map[string][]byte{KeyTerm: number(term), keyVoteTerm: number(term), keyCandidate: []byte("nobody")} {
		s.values[key] = withTrailer(key, value)
	}
}

// start is the first of the entries that lead to the log's end without a gap.
func (s *Salvage) start() uint64 {
	first := s.last + 1
	for s.entries[first-1] != nil {
		first--
	}
	return first
}

// gap is the last entry that is needed and missing, or 0.
func (s *Salvage) gap() uint64 {
	if missing := s.start() - 1; missing > s.snapshot.Index {
		return missing
	}
	return 0
}

// Complete reports whether Rebuild has all that it needs.
func (s *Salvage) Complete() bool { return s.Lost == nil && s.gap() == 0 }

// Fill takes what is missing from a peer's copy, as far as it provably is what was lost.
func (s *Salvage) Fill(peer Copy) error {
	if s.Lost != nil || s.gap() == 0 {
		return nil
	}
	var theirs []*raft.Log
	err := peer.Entries(s.snapshot.Index+1, s.last, func(e *raft.Log) error {
		if e.Type != raft.LogCommand || s.verify.VerifyEntry(e.Data) == nil { // the peer may have stored a leader's damage
			theirs = append(theirs, e)
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	matched := false // Raft's log matching property: logs that share an entry share all before it
	for _, e := range slices.Backward(theirs) {
		if own := s.entries[e.Index]; own != nil && !matched {
			matched = own.Term == e.Term
		} else if matched || e.Index == s.newest.Index && e.Term == s.newest.Term || identifies(s.raw[e.Index], e) {
			s.entries[e.Index], matched = e, true
		}
	}
	s.mu.Unlock()
	if s.gap() == 0 {
		return nil
	}
	return s.adopt(peer)
}

// identifies reports whether the bytes of a damaged entry show that it was e: its checksum is
// intact, or its command, which a random nonce makes unique, or all but its checksum.
func identifies(raw []byte, e *raft.Log) bool {
	const unique = 32 // bytes
	if bytes.Contains(raw, entryTrailer(e)) || e.Type == raft.LogCommand && len(e.Data) >= unique && bytes.Contains(raw, e.Data) {
		return true
	}
	var own raft.Log
	if decodeMsgpack(raw, &own) != nil || own.Index != e.Index {
		return false
	}
	return own.Term == e.Term && own.AppendedAt.Equal(e.AppendedAt)
}

// adopt takes a peer's newer snapshot, as a follower takes its leader's. It is committed state,
// so an entry here that contradicts it can never be committed.
func (s *Salvage) adopt(peer Copy) (err error) {
	m, state, err := peer.Snapshot(s.snapshot.Index)
	if m == nil {
		return err
	}
	defer func() { err = errors.Join(err, state.Close()) }()
	_, transport := raft.NewInmemTransport("") // for its encoding of addresses
	sink, err := s.dir.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, transport)
	if err != nil {
		return Explain("write a snapshot into", s.dir.path, err)
	}
	if err := s.verify.VerifySnapshot(io.TeeReader(state, sink)); err != nil {
		return errors.Join(fmt.Errorf("copy the snapshot: %w", err), sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return Explain("write a snapshot into", s.dir.path, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.snapshot = *m
	s.snapshot.ID = sink.ID()
	s.continueFrom(m)
	return nil
}

// Rebuild writes the log anew and removes the damaged snapshots. It may be interrupted at any point.
func (s *Salvage) Rebuild() error {
	if !s.Complete() {
		return errors.Join(errors.New("the files cannot be rebuilt"), s.Lost)
	}
	if term := max(s.lastTerm(), s.snapshot.Term); term > s.number(KeyTerm) {
		s.closeTerm(term)
	}
	if err := s.writeLog(s.start(), s.last); err != nil {
		return err
	}
	return s.dir.remove(s.Damage)
}

// writeLog replaces the log by one with the values, and a range of the entries.
func (s *Salvage) writeLog(first, last uint64) error {
	b, err := writeLog(s.path, s.values, first, last, func(index uint64) (*raft.Log, error) { return s.entries[index], nil })
	if b != nil {
		err = errors.Join(err, b.close())
	}
	return err
}

// Members are those of the newest configuration that is readable.
func (s *Salvage) Members() []raft.Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, at := s.snapshot.Configuration, s.snapshot.Index
	if m, err := s.dir.meta(s.newest.ID); err == nil && m.Index > at { // its state may only lack a data key
		c, at = m.Configuration, m.Index
	}
	for _, e := range s.soundEntries() {
		if e.Type == raft.LogConfiguration && e.Index > at {
			if decoded, err := decodeConfiguration(e.Data); err == nil {
				c, at = decoded, e.Index
			}
		}
	}
	return c.Servers
}

// Entries is that of Copy.
func (s *Salvage) Entries(first, last uint64, yield func(*raft.Log) error) error {
	s.mu.Lock()
	entries := maps.Clone(s.entries)
	s.mu.Unlock()
	for _, index := range slices.Sorted(maps.Keys(entries)) {
		if first <= index && index <= last {
			if err := yield(entries[index]); err != nil {
				return err
			}
		}
	}
	return nil
}

// Snapshot is that of Copy.
func (s *Salvage) Snapshot(after uint64) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	m := s.snapshot
	s.mu.Unlock()
	if m.Index <= after {
		return nil, nil, nil
	}
	return s.dir.Open(m.ID)
}

// Entries is that of Copy. It reads beside Raft, which may replace the end of the log meanwhile.
// Entries from before and after that must not be mixed, so it ends with an error then.
func (s *Files) Entries(first, last uint64, yield func(*raft.Log) error) error {
	deletions := s.cache.deletions.Load()
	from, to, _ := s.bounded.bounds()
	for index := max(first, from); index <= min(last, to); index++ {
		var e raft.Log
		if s.Log.GetLog(index, &e) != nil {
			continue // compacted meanwhile, or damaged, which is reported by Suspect
		}
		if s.cache.deletions.Load() != deletions {
			return errors.New("the log was truncated while it was read")
		}
		if err := yield(&e); err != nil {
			return err
		}
	}
	return nil
}

// Snapshot is that of Copy.
func (s *Files) Snapshot(after uint64) (*raft.SnapshotMeta, io.ReadCloser, error) {
	list, err := s.Snapshots.List()
	if err != nil || len(list) == 0 || list[0].Index <= after {
		return nil, nil, err
	}
	return s.Snapshots.Open(list[0].ID)
}
