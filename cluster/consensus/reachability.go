package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/link"
	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
)

// Raft needs only the leader's connections, so a server can replicate although it cannot dial
// the others. As a voter it would count for the quorum, but could not serve or be elected. So
// before a promotion the leader has both directions tried, between the new server and each live voter.

// ErrUnreachable is returned for a server that cannot be given a vote, because it and a voter do
// not reach each other at their advertised addresses.
var ErrUnreachable = errors.New("an advertised address is unreachable")

// linkReach takes a reachQuery and returns a reachReply, in JSON.
const linkReach = "/link/v1/reach"

// reachLogInterval is how often a lasting problem is logged.
const reachLogInterval = 30 * time.Second

// reachQuery asks a server to contact others.
type reachQuery struct {
	Servers []wire.Server `json:"servers"`
	// Blocked tells a non-voter why its promotion has been failing.
	Blocked string `json:"blocked,omitempty"`
}

type reachReply struct {
	ID       string   `json:"id"`
	Failures []string `json:"failures,omitempty"` // one for each server that was not reached
	CaughtUp bool     `json:"caughtUp"`           // it has completed a read index
}

// Sender is for callMember.
func (r *reachReply) Sender() string { return r.ID }

func decodeJSON[T any](data []byte) (*T, error) {
	var v T
	return &v, json.Unmarshal(data, &v)
}

// reachability checks advertised addresses, and keeps what this server must report about
// them. It is safe for concurrent use.
type reachability struct {
	*replica
	health *healthMonitor
	peers  *peers

	mu        sync.Mutex
	leader    string                         // why this server does not reach the leader that it hears
	blocked   string                         // why the leader does not promote it
	blockedAt time.Time                      // when the leader said so
	logged    time.Time                      // when one of them was logged
	failed    map[raft.ServerID]*failedCheck // on the leader: of the non-voters whose last check failed
}

// failedCheck is the last failure of a non-voter's check.
type failedCheck struct {
	text          string
	since, logged time.Time // of the first failure in a row, and of the last log line
}

// contact tries the servers from here, for at most Timing.Status, and describes each failure.
func (r *reachability) contact(ctx context.Context, servers []raft.Server) (failures []string) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.Status)
	defer cancel()
	errs := make([]error, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() { _, errs[i] = r.peers.askStatus(ctx, s) })
	}
	wg.Wait()
	for i, s := range servers {
		err, name := errs[i], ServerName(string(s.ID))
		if err == nil {
			continue
		}
		if errors.Is(err, context.DeadlineExceeded) {
			err = errors.New("no response")
		}
		failures = append(failures, fmt.Sprintf("server %s cannot reach server %s at its advertised address %s (%v): "+
			"restart %[2]s with an --advertise that %[1]s can reach, or open that port", r.cfg.Name, name, r.peers.address(s), err))
	}
	return failures
}

// serveLink responds to a reachQuery.
func (r *reachability) serveLink(w http.ResponseWriter, req *http.Request) {
	query, ok := link.ReadRequest(w, req, wire.MaxSmall, decodeJSON[reachQuery])
	if !ok {
		return
	}
	var servers []raft.Server
	for _, s := range query.Servers {
		servers = append(servers, raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.Address)})
	}
	r.update(func() { r.blocked, r.blockedAt = query.Blocked, time.Now() })
	failures := r.contact(req.Context(), servers)
	r.respondJSON(w, reachReply{ID: r.cfg.ID, Failures: failures, CaughtUp: r.health.caughtUp.Load()})
}

// ask has a member contact the servers.
func (r *reachability) ask(ctx context.Context, s raft.Server, servers []raft.Server, blocked string) (*reachReply, error) {
	query := reachQuery{Blocked: blocked}
	for _, s := range servers {
		query.Servers = append(query.Servers, wire.Server{ID: string(s.ID), Address: string(r.peers.address(s))})
	}
	body, err := json.Marshal(query)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, r.timing.Status+r.timing.Transport/2)
	defer cancel()
	return callMember(ctx, r.peers, s, linkReach, body, decodeJSON[reachReply])
}

// check runs on the leader, which has just reached the non-voter. It returns
// ErrUnreachable or ErrNotCaughtUp if it must not be promoted yet.
func (r *reachability) check(ctx context.Context, joiner raft.Server) error {
	live, failures, err := r.askVoters(ctx, joiner)
	if err != nil {
		return err
	}
	reply, err := r.ask(ctx, joiner, live, r.persistentFailure(joiner.ID))
	if err != nil {
		return fmt.Errorf("%w: it does not respond: %w", ErrNotCaughtUp, err)
	}
	text := strings.Join(append(reply.Failures, failures...), "; ")
	r.record(joiner.ID, text)
	switch {
	case text != "":
		return fmt.Errorf("%w: %s", ErrUnreachable, text)
	case !reply.CaughtUp:
		return fmt.Errorf("%w: it has completed no read index; if that lasts, check that it reaches the leader's --advertise address %s", ErrNotCaughtUp, r.cfg.Address)
	}
	return nil
}

// askVoters has the other voters contact the joiner. The live ones are those that respond, and
// this server: a dead voter must not keep its replacement out.
func (r *reachability) askVoters(ctx context.Context, joiner raft.Server) (live []raft.Server, failures []string, err error) {
	live = []raft.Server{{ID: raft.ServerID(r.cfg.ID), Address: raft.ServerAddress(r.cfg.Address)}}
	err = quorum.AskAll(ctx, &r.tasks, r.peers.view().WithoutDown(r.others(quorum.Voters(r.servers())), 0), func(ctx context.Context, s raft.Server) (*reachReply, error) {
		return r.ask(ctx, s, []raft.Server{joiner}, "")
	}, func(s raft.Server, reply *reachReply, err error) bool {
		if err == nil {
			failures = append(failures, reply.Failures...)
			live = append(live, s)
		}
		return false
	})
	slices.SortFunc(live, func(a, b raft.Server) int { return strings.Compare(string(a.ID), string(b.ID)) })
	slices.Sort(failures)
	return live, failures, err
}

// record notes the result of a non-voter's check, which is empty for a success.
func (r *reachability) record(id raft.ServerID, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.failed, func(other raft.ServerID, _ *failedCheck) bool {
		s, member := memberOf(r.servers(), string(other))
		return !member || s.Suffrage == raft.Voter || other == id && text == ""
	})
	if text == "" {
		return
	}
	f := r.failed[id]
	if f == nil {
		f = &failedCheck{since: time.Now()}
		r.failed[id] = f
	}
	if f.text = text; time.Since(f.since) >= r.timing.Round && time.Since(f.logged) >= reachLogInterval {
		f.logged = time.Now()
		r.logger.Warn("server is not promoted to voter", "server", string(id), "reason", text)
	}
}

// persistentFailure is why a non-voter's checks fail, if they have for Timing.Round. At first they may
// fail because a voter has not learned of the new member yet.
func (r *reachability) persistentFailure(id raft.ServerID) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.failed[id]; f != nil && time.Since(f.since) >= r.timing.Round {
		return f.text
	}
	return ""
}

// watchLeader looks for the cause while this server cannot serve, until the node stops. That
// also covers voters.
func (r *reachability) watchLeader() {
	for r.ctx.Err() == nil {
		r.pause(nil, r.timing.Round)
		serving, l := r.health.serving(), r.leadership.Load()
		serves := r.health.caughtUp.Load() && serving.Err() == nil
		var failures []string
		if !serves && l.leader != "" && !l.elected {
			failures = r.contact(r.ctx, []raft.Server{{ID: l.leader, Address: l.address}})
		}
		if r.ctx.Err() != nil || r.leadership.Load().leader != l.leader {
			failures = nil // the leader has died, which says nothing about its address
		}
		r.update(func() { r.leader = strings.Join(failures, "") })
		if serves {
			r.await(r.ctx, serving.Done())
		}
	}
}

// update changes this server's findings, and logs them.
func (r *reachability) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	if err := r.problemLocked(); err != nil && time.Since(r.logged) >= reachLogInterval {
		r.logged = time.Now()
		r.logger.Warn("this server is not ready", "reason", err)
	}
}

// explain adds the findings to the reason why this server cannot serve. If that is nil, only a
// blocked promotion counts: whoever waits for a new server to be ready expects a voter.
func (r *reachability) explain(reason error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if reason == nil {
		return r.blockedLocked()
	}
	if err := r.problemLocked(); err != nil {
		return fmt.Errorf("%w: %w", reason, err)
	}
	return reason
}

func (r *reachability) problemLocked() error {
	if err := r.blockedLocked(); err != nil || r.leader == "" {
		return err
	}
	return errors.New(r.leader)
}

// blockedLocked is the leader's word, until it is outdated.
func (r *reachability) blockedLocked() error {
	if r.blocked == "" || time.Since(r.blockedAt) > 5*r.timing.Transport {
		return nil
	}
	if s, ok := memberOf(r.servers(), r.cfg.ID); ok && s.Suffrage == raft.Voter {
		return nil
	}
	return errors.New("not promoted to voter: " + r.blocked)
}
