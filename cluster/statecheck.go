package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Replicas that have applied the same entry should have the same state. A faulty disk
// or memory can make one of them differ, and Raft does not notice. So each server asks
// the others from time to time for the digest of their state at its own index, and
// compares:
//
//	a majority of the voters has another digest: this server is wrong, and stops
//	serving for good;
//	the digests differ, but no majority agrees: each server that sees it says so.
//
// A server that is wrong stays a voter and a follower, because its log is still right.
// But it does not lead, read, write or acknowledge heartbeats. Its data directory
// remembers that, because a restart does not repair the state.

// keyDiffers is where a server keeps why it must not serve any more.
var keyDiffers = []byte("ShepherdDiffers")

// trust knows whether this server may rely on its own state. Safe for concurrent use.
type trust struct {
	node *Node
	lost chan struct{} // kicks watchLeadership when wrong is set

	mu    sync.Mutex
	wrong error // why it must not; nil if it may
	doubt error // a difference that does not show which server is wrong
}

// problem is why this server must not serve, or nil.
func (t *trust) problem() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.wrong
}

func (t *trust) doubted() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.doubt
}

// finding is what a comparison gave.
type finding string

const (
	findEqual      finding = "equal"
	findOther      finding = "other"
	findUndecided  finding = "undecided"
	findDiffers    finding = "differs"
	findUnanswered finding = "unanswered"
)

// judgeDigests compares a server's digest with those that others have at the
// same index. against are the names of those that it differs from.
func judgeDigests(self string, mine fsm.Digest, others map[string]fsm.Digest, voters []string) (found finding, against []string) {
	count := make(map[fsm.Digest]int) // voters
	if slices.Contains(voters, self) {
		count[mine] = 1
	}
	for id, d := range others {
		if slices.Contains(voters, id) {
			count[d]++
		}
		if d != mine {
			against = append(against, ServerName(id))
		}
	}
	slices.Sort(against)
	need := majority(len(voters))
	switch {
	case len(others) == 0:
		return findUnanswered, nil
	case len(against) == 0:
		return findEqual, nil
	case count[mine] >= need:
		return findOther, against
	}
	for d, n := range count {
		if d != mine && n >= need {
			return findDiffers, against
		}
	}
	return findUndecided, against
}

// keepComparing compares until the node stops, or has found itself wrong.
func (t *trust) keepComparing() {
	n := t.node
	tick := time.NewTicker(n.timing.Compare)
	defer tick.Stop()
	for t.problem() == nil {
		select {
		case <-tick.C:
			t.compare()
		case <-n.ctx.Done():
			return
		}
	}
	if errors.Is(t.problem(), ErrDiffers) { // for other reasons no other server may lead either
		t.resign()
	}
}

// resign hands leadership over whenever this server has it.
func (t *trust) resign() {
	n := t.node
	for n.ctx.Err() == nil {
		changed := n.leadership.Load().changed
		if n.raft.State() == raft.Leader {
			if err := n.giveAway(n.ctx); err != nil {
				n.logger.Error("leadership transfer from a server with diverged state failed; retrying", "error", err)
			}
		}
		n.pause(changed, n.timing.Round)
	}
}

// compare asks all other servers once.
func (t *trust) compare() {
	n := t.node
	mine := n.store.Digest()
	servers := n.servers()
	if mine.Index == 0 || len(n.others(servers)) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Round)
	defer cancel()
	query := wire.EncodeDigestQuery(&wire.DigestQuery{Index: mine.Index})
	answers := make(map[string]fsm.Digest)
	err := askAll(ctx, &n.tasks, n.others(servers), func(ctx context.Context, s raft.Server) (*wire.DigestReply, error) {
		return callMember(ctx, n, s, wire.LinkDigest, query, wire.DecodeDigestReply)
	}, func(s raft.Server, r *wire.DigestReply, err error) bool {
		if err == nil && r.Version == fsm.DigestVersion && len(r.Sum) == len(mine.Sum) {
			answers[r.ID] = fsm.Digest{Index: mine.Index, Epoch: r.Epoch, Sum: [16]byte(r.Sum)}
		}
		return false
	})
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return // the node stops
	}
	var ids []string
	for _, s := range voters(servers) {
		ids = append(ids, string(s.ID))
	}
	found, against := judgeDigests(n.cfg.ID, mine, answers, ids)
	n.metrics.comparisons.WithLabelValues(string(found)).Inc()
	t.conclude(found, mine, strings.Join(against, ", "))
}

// conclude acts on a comparison.
func (t *trust) conclude(found finding, mine fsm.Digest, against string) {
	n := t.node
	switch found {
	case findDiffers:
		err := fmt.Errorf("%w: %s at index %d; %s", ErrDiffers, against, mine.Index, t.remedy())
		if storeErr := n.files.Stable.Set(keyDiffers, []byte(err.Error())); storeErr != nil {
			n.logger.Error("cannot persist that this server's state has diverged; do not restart it", "error", storeErr)
		}
		n.StopServing(err)
	case findOther:
		n.logger.Warn("another server's state differs from that of the majority; see its log", "servers", against, "index", mine.Index)
	case findUndecided:
		t.setDoubt(fmt.Errorf("the state of this server differs from that of %s at index %d, and no majority of the voters agrees on one state; back up each server and check its disk and memory", against, mine.Index))
	case findEqual:
		t.setDoubt(nil)
	}
}

// remedy is the advice for a server that a majority differs from. Equal hashes do not outvote
// files that verify: a server without checksums may have spread its damage to the others.
func (t *trust) remedy() string {
	if files := t.node.files; files.OnDisk() {
		if found, err := files.Scrub(t.node.ctx); err == nil && len(found) == 0 {
			return "its files pass all checksums, so it may have the only right copy: keep its data directory, check the disks and memory of " +
				"all servers, and see \"Diverged state\" in repair.md"
		}
	}
	return "stop it, move its data directory away and join it again as a new server"
}

// setDoubt remembers that another server differs, or with nil that none does any more.
func (t *trust) setDoubt(err error) {
	n := t.node
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil && t.doubt == nil {
		n.logger.Error("state divergence detected", "error", err)
	}
	t.doubt = err
}

// StopServing ends this server's service until it is restarted: it does not lead,
// read, write or acknowledge heartbeats any more, and its status says why.
func (n *Node) StopServing(err error) {
	n.logger.Error("this server stops serving", "reason", err)
	n.trust.mu.Lock()
	n.trust.wrong = err
	n.trust.mu.Unlock()
	n.store.Distrust(err)
	select {
	case n.trust.lost <- struct{}{}:
	default: // a kick is waiting already
	}
}

// resume stops a server from serving if it had stopped for a wrong state before its
// restart.
func (t *trust) resume() error {
	why, err := DiffersAs(t.node.files.Stable)
	if err == nil && why != "" {
		t.node.StopServing(fmt.Errorf("%w, and did before its restart: %s", ErrDiffers, why))
	}
	return err
}

// DiffersAs is what was found when a server's state was judged to be wrong, or
// "" if it never was.
func DiffersAs(stable raft.StableStore) (string, error) {
	why, err := stable.Get(keyDiffers)
	if err != nil && err.Error() != "not found" {
		return "", fmt.Errorf("read the state divergence marker: %w", err)
	}
	return strings.TrimPrefix(string(why), ErrDiffers.Error()+": "), nil
}

// ForgetDifference makes a server's state count again. That is for a server that goes
// on alone: there is no other state left.
func ForgetDifference(stable raft.StableStore) error {
	if err := stable.Set(keyDiffers, nil); err != nil {
		return fmt.Errorf("clear the state divergence marker: %w", err)
	}
	return nil
}

// link answers another server's question: the digest of this server's state at an
// index. It waits until the entry is applied. The answer is empty if the digest is not
// known.
func (t *trust) link(w http.ResponseWriter, r *http.Request) {
	n := t.node
	q, ok := readLink(w, r, wire.MaxSmall, wire.DecodeDigestQuery)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), linkBudget(r, n.timing.Round)/2)
	defer cancel()
	reply := &wire.DigestReply{ID: n.cfg.ID}
	if err := n.store.WaitApplied(ctx, q.Index); err == nil {
		if d, ok := n.store.DigestAt(q.Index); ok {
			reply.Version, reply.Epoch, reply.Sum = fsm.DigestVersion, d.Epoch, d.Sum[:]
		}
	}
	n.linkServer.write(w, wire.EncodeDigestReply(reply))
}
