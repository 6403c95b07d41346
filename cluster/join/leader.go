package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/fsm"
)

// Handles reports whether a forwarded request is for a gate.
func (g *Gate) Handles(req *wire.Request) bool {
	return strings.HasPrefix(req.Path, wire.PathPrefix+"gate/")
}

// HandleForwarded is the leader's half of the gate. Each request may arrive twice
// without harm: it says how something should be, and changes nothing if it is so
// already.
func (g *Gate) HandleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	switch req.Path {
	case pathClaim:
		return g.claimNode(ctx, req.Body)
	case pathReassign:
		return g.storeReassignment(ctx, req.Body)
	case pathMember:
		return g.addMember(ctx, req.Body)
	case pathTokens:
		return g.keepToken(ctx, req.Body)
	case pathRevoke:
		return g.revokeTokens(ctx, req.Body)
	case pathGeneration:
		return g.beginGeneration(ctx, req.Body)
	case pathCARecord:
		return g.storeCARecord(ctx, req.Body)
	case pathNodeCAStore:
		return g.storeNodeCA(ctx, req.Body)
	case pathRemove:
		return g.removeMember(ctx, req.Body)
	case pathPromote:
		return g.promoteMember(ctx, req.Body)
	default:
		return wire.Refusal(http.StatusNotFound, "unknown internal request: "+req.Path)
	}
}

// ask sends a question to the leader's gate and turns a refusal into an error.
func (g *Gate) ask(ctx context.Context, path string, question any) error {
	_, err := g.askFor(ctx, path, question)
	return err
}

// askFor is like ask, and returns the answer.
func (g *Gate) askFor(ctx context.Context, path string, question any) ([]byte, error) {
	body, err := json.Marshal(question)
	if err != nil {
		return nil, fmt.Errorf("forward to the leader: %w", err)
	}
	res, err := g.cfg.Cluster.Forward(ctx, &wire.Request{Method: http.MethodPost, Path: path, Body: body})
	if err != nil {
		return nil, fmt.Errorf("forward to the leader: %w", err)
	}
	if res.NotLeader {
		return nil, errors.New("forward to the leader: no leader is elected")
	}
	if res.Status != http.StatusOK {
		return nil, rpc.Errorf(res.Status, "%s", rpc.LeaderMessage(res))
	}
	return res.Body, nil
}

// change is what a decision changes. It is empty if nothing has to change.
type change struct {
	pre []fsm.Precondition
	ops []fsm.Op
}

// maxReplans is how often a decision is made again after a conflict.
const maxReplans = 16

// decide plans and proposes, until no conflict comes in between.
func (g *Gate) decide(ctx context.Context, planner func(*fsm.View) (change, error)) *wire.Response {
	for range maxReplans {
		term, leading := g.cfg.Cluster.Leadership()
		if !leading {
			return &wire.Response{NotLeader: true}
		}
		p, err := planner(g.cfg.Store.View())
		if err != nil {
			return g.failure(err)
		}
		if len(p.ops) == 0 {
			return &wire.Response{Status: http.StatusOK}
		}
		res, err := g.cfg.Cluster.Propose(ctx, fsm.Command{Term: term, Pre: p.pre, Ops: p.ops})
		if err != nil {
			if ctx.Err() != nil {
				return wire.Refusal(http.StatusServiceUnavailable, "timed out waiting for the commit")
			}
			return &wire.Response{NotLeader: true} // the sender asks again, and then learns what happened
		}
		switch res.Code {
		case fsm.OK:
			return &wire.Response{Status: http.StatusOK, Committed: true}
		case fsm.StaleTerm:
			return &wire.Response{NotLeader: true}
		case fsm.Conflict:
			continue
		default:
			return wire.Refusal(http.StatusInternalServerError, fmt.Sprintf("the command was refused: %s %s", res.Code, res.Detail))
		}
	}
	return wire.Refusal(http.StatusServiceUnavailable, "too many conflicts; try again")
}

func (g *Gate) failure(err error) *wire.Response {
	if refusal, ok := errors.AsType[*rpc.StatusError](err); ok {
		return wire.Refusal(refusal.Status, refusal.Error())
	}
	g.logger.Error("a request between servers failed", "error", err)
	return wire.Refusal(http.StatusInternalServerError, err.Error())
}

// addMember makes a server a member, or moves it to another address.
func (g *Gate) addMember(ctx context.Context, body []byte) *wire.Response {
	var s wire.Server
	if err := json.Unmarshal(body, &s); err != nil || !consensus.IsServerID(s.ID, consensus.ServerName(s.ID)) {
		return wire.Refusal(http.StatusBadRequest, "malformed member")
	}
	// One at a time: the next one must see this member, or two could get the same name.
	select {
	case g.adding <- struct{}{}:
		defer func() { <-g.adding }()
	case <-ctx.Done():
		return wire.Refusal(http.StatusServiceUnavailable, fmt.Sprintf("add server %s: another membership change is in progress: %v", s.ID, ctx.Err()))
	}
	if _, leading := g.cfg.Cluster.Leadership(); !leading {
		return &wire.Response{NotLeader: true}
	}
	if consensus.Superseded(g.cfg.Store.View(), s.ID) {
		return wire.Refusal(http.StatusForbidden, fmt.Sprintf("server %s was superseded when the cluster was recovered or restored: restart it; it then archives its Raft log and rejoins", s.ID))
	}
	if consensus.IsRetired(g.cfg.Store.View(), s.ID) && !g.isMember(s.ID) {
		return wire.Refusal(http.StatusGone, consensus.RemovedError(s.ID).Error())
	}
	if err := g.checkPlace(s); err != nil {
		return g.failure(err)
	}
	for _, m := range g.cfg.Cluster.Servers() {
		if m.ID == s.ID && m.Address == s.Address {
			return &wire.Response{Status: http.StatusOK}
		}
	}
	if err := g.cfg.Cluster.AddServer(ctx, s.ID, s.Address); err != nil {
		if errors.Is(err, consensus.ErrRemoved) {
			return wire.Refusal(http.StatusGone, err.Error())
		}
		if errors.Is(err, consensus.ErrCopied) {
			return wire.Refusal(statusCopied, fmt.Sprintf("add server %s: %v", s.ID, err))
		}
		taken := errors.Is(err, consensus.ErrNameTaken) || errors.Is(err, consensus.ErrAddressTaken)
		if taken && !g.isMember(s.ID) || errors.Is(err, consensus.ErrOldBuild) { // a member may ask again
			return wire.Refusal(http.StatusConflict, fmt.Sprintf("add server %s: %v", s.ID, err))
		}
		if _, leading := g.cfg.Cluster.Leadership(); !leading {
			return &wire.Response{NotLeader: true}
		}
		return wire.Refusal(http.StatusServiceUnavailable, fmt.Sprintf("add server %s: %v", s.ID, err))
	}
	g.logger.Info("a server was added", "id", s.ID, "address", s.Address)
	return &wire.Response{Status: http.StatusOK, Committed: true}
}
