package repair

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/shepherd-project/shepherd/cluster/storage"
)

// A log that ends below its watermark was rolled back. Its server must not vote while another one may
// have the missing entries, so it rejoins like a server that has lost its log. But if every other
// member lacks them too, there is nothing to protect: all were rolled back, or the watermark is
// wrong. The server then goes on as it is.

var errHasMore = errors.New("it has entries that this server has lost")

var errCopyBeforeJoins = errors.New("is a copy from before other servers joined, and would start a second cluster")

// otherMembers returns the addresses of those who may have the missing entries.
func (s *storageRepair) otherMembers() (addresses []string) {
	members := s.salvage.Members()
	if len(members) == 0 { // it was copied while it joined
		return s.peers
	}
	for _, m := range members {
		if string(m.ID) != s.home.ID() {
			addresses = append(addresses, string(m.Address))
		}
	}
	return addresses
}

// acceptRollbackAlone is for a copy that names no other member. It would elect itself, so it is refused
// if servers have joined since, unless a recovery has left them behind.
func (s *storageRepair) acceptRollbackAlone(ctx context.Context) error {
	peers := s.Watermark.Peers(s.home.ID())
	if len(peers) > 0 && !slices.ContainsFunc(peers, s.home.LeftBehind) {
		return fmt.Errorf("data directory %s %w: put the original back, or move the copy away and start with --join. "+
			"Only if all other servers (%s) are permanently lost, run: %s", s.DataDir, errCopyBeforeJoins, strings.Join(peers, ", "), s.Watermark.RemovalCommand(s.home.ID()))
	}
	return s.acceptRollback(ctx)
}

// acceptRollback resets the watermark if no other member's log reaches it.
func (s *storageRepair) acceptRollback(ctx context.Context) error {
	committed := s.Watermark.Index(s.home.ID())
	for _, address := range s.otherMembers() {
		p := newPeer(ctx, s.home.Home, s.Dial, address)
		err := p.endsBefore(committed)
		p.close()
		if err != nil {
			return fmt.Errorf("%s: %w", address, err)
		}
	}
	if err := s.closeUsedTerms(ctx); err != nil {
		return err
	}
	s.Logger.Warn("the data directory was rolled back, and no other server has the later writes; going on without them", "dir", s.DataDir, "committed", committed)
	if err := s.Watermark.Reset(s.home.ID()); err != nil {
		s.Logger.Warn("the next start may need all servers again", "error", err)
	}
	return nil
}

// closeUsedTerms keeps this server from voting or leading in a term of which another copy has entries.
//
// The copies may be of different times, so two older ones can elect a leader without the newest. In a term
// that the newest knows, their entries would have the same index and term as its own, and other contents.
// Raft would take the logs for equal.
func (s *storageRepair) closeUsedTerms(ctx context.Context) error {
	var used uint64
	for _, address := range s.otherMembers() {
		p := newPeer(ctx, s.home.Home, s.Dial, address)
		term, err := p.lastTerm()
		p.close()
		if err != nil {
			return fmt.Errorf("%s: %w", address, err)
		}
		used = max(used, term)
	}
	if used == 0 {
		return nil
	}
	err := s.closeTerm(used)
	if IsDamage(err) { // the next start finds that too, and can repair it only after this step
		s.Logger.Warn("cannot raise the term; if the servers' states then differ, rejoin the one that reports it", "error", err)
		return nil
	}
	return err
}

// closeTerm stores a vote for nobody in the term, unless the server is in a later one.
func (s *storageRepair) closeTerm(term uint64) (err error) {
	cfg := storage.DefaultConfig()
	cfg.DataDir, cfg.Verifier = s.DataDir, newKeyCheck(s.home.Keys)
	files, err := storage.Open(&cfg, s.home.ID(), s.Logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, files.Close()) }()
	own, err := files.Stable.GetUint64([]byte(storage.KeyTerm))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) || err == nil && own > term { // without a term, it was copied before it joined
		return nil
	}
	if err != nil {
		return err
	}
	return files.SetVote(term, []byte("nobody"))
}

// lastTerm returns the highest term in the peer's log and snapshot.
func (p *peer) lastTerm() (term uint64, err error) {
	err = p.Entries(0, math.MaxUint64, func(e *raft.Log) error {
		term = max(term, e.Term)
		return nil
	})
	if err != nil {
		return 0, err
	}
	meta, state, err := p.Snapshot(0)
	if meta == nil {
		return term, err
	}
	return max(term, meta.Term), state.Close()
}

// endsBefore returns nil if the peer has neither this entry nor a later one. It reads the log first,
// because entries move from there into a snapshot.
func (p *peer) endsBefore(index uint64) error {
	if err := p.Entries(index, math.MaxUint64, func(*raft.Log) error { return errHasMore }); err != nil {
		return err
	}
	meta, state, err := p.Snapshot(index - 1)
	if meta == nil {
		return err
	}
	return errors.Join(errHasMore, state.Close())
}
