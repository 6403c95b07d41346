package join

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
)

// administer serves an administrator's request about a member.
func administer[Out any](do func(context.Context, wire.MemberRequest) (Out, error)) rpc.Handler {
	return rpc.JSON(maxJoinBody, func(r *http.Request, req wire.MemberRequest) (res Out, _ error) {
		if req.Name == "" {
			return res, rpc.Errorf(http.StatusBadRequest, "malformed request: the name of a server is needed")
		}
		return do(r.Context(), req)
	})
}

// memberChange is a MemberRequest between servers.
type memberChange struct {
	wire.MemberRequest
	ID string `json:"id,omitempty"`
}

// remove asks the leader to remove the member that has the name now. A late copy of the request
// must not remove a new server of the same name.
func (g *Gate) remove(ctx context.Context, req wire.MemberRequest) (wire.MemberResponse, error) {
	if err := g.cfg.Cluster.ReadIndex(ctx); err != nil {
		return wire.MemberResponse{}, fmt.Errorf("look up server %s: %w", req.Name, err)
	}
	for _, s := range g.cfg.Cluster.Servers() {
		if s.ID == req.Name || consensus.ServerName(s.ID) == req.Name {
			return g.removeFollowed(ctx, req, s)
		}
	}
	return g.describeAbsent(req.Name)
}

// removeFollowed removes a member once the nodes can do without it.
func (g *Gate) removeFollowed(ctx context.Context, req wire.MemberRequest, s wire.Server) (res wire.MemberResponse, err error) {
	var warning string
	if g.cfg.Agents != nil {
		if warning, err = g.cfg.Agents.BeforeRemoval(ctx, s, req.LeavingNode); err != nil {
			return res, rpc.Errorf(http.StatusTooEarly, "remove server %s: %v", s.Name, err)
		}
	}
	answer, err := g.askFor(ctx, pathRemove, memberChange{req, s.ID})
	if err != nil {
		return res, err
	}
	if err := json.Unmarshal(answer, &res); err != nil {
		return res, fmt.Errorf("read the leader's response: %w", err)
	}
	if warning != "" {
		res.Warning = warning
		res.Message += "\nwarning: " + warning
	}
	return res, nil
}

func (g *Gate) promote(ctx context.Context, req wire.MemberRequest) (json.RawMessage, error) {
	return g.askFor(ctx, pathPromote, req)
}

func (g *Gate) isMember(id string) bool {
	return slices.ContainsFunc(g.cfg.Cluster.Servers(), func(s wire.Server) bool { return s.ID == id })
}

// removeMember takes a server out of the cluster for good.
func (g *Gate) removeMember(ctx context.Context, body []byte) *wire.Response {
	return g.changeMember(body, func(req memberChange) (wire.MemberResponse, error) {
		removed, err := g.cfg.Cluster.RemoveServer(ctx, cmp.Or(req.ID, req.Name))
		if err != nil || removed {
			message := fmt.Sprintf("server %s was removed; its data directory cannot be reused", req.Name)
			return wire.MemberResponse{Changed: removed, Message: message}, err
		}
		return g.describeAbsent(req.Name)
	})
}

func (g *Gate) describeAbsent(name string) (wire.MemberResponse, error) {
	r, found, err := consensus.LastRetired(g.cfg.Store.View(), name)
	if !found {
		message := fmt.Sprintf("there is no server %s; nothing was changed", name)
		return wire.MemberResponse{Message: message, Cause: wire.CauseUnknownServer}, err
	}
	message := fmt.Sprintf("server %s is no longer a member: %s was removed at %s; nothing was changed", name, r.ID, r.Time.Format(time.RFC3339))
	return wire.MemberResponse{Message: message, Cause: wire.CauseOther}, err
}

// promoteMember gives a server a vote.
func (g *Gate) promoteMember(ctx context.Context, body []byte) *wire.Response {
	return g.changeMember(body, func(req memberChange) (wire.MemberResponse, error) {
		promoted, err := g.cfg.Cluster.PromoteServer(ctx, req.Name)
		if err != nil || promoted {
			return wire.MemberResponse{Changed: promoted, Message: fmt.Sprintf("server %s is now a voter", req.Name)}, err
		}
		return wire.MemberResponse{Message: fmt.Sprintf("server %s is already a voter; nothing was changed", req.Name)}, nil
	})
}

func (g *Gate) changeMember(body []byte, change func(memberChange) (wire.MemberResponse, error)) *wire.Response {
	var req memberChange
	if err := json.Unmarshal(body, &req); err != nil || req.Name == "" {
		return wire.Refusal(http.StatusBadRequest, "malformed request: the name of a server is needed")
	}
	res, err := change(req)
	if err != nil {
		status := http.StatusServiceUnavailable
		switch {
		case errors.Is(err, consensus.ErrNotLeader):
			return &wire.Response{NotLeader: true} // the sender asks again, and then learns what happened
		case errors.Is(err, consensus.ErrUnknownServer):
			status = http.StatusNotFound
		case errors.Is(err, consensus.ErrLosesQuorum), errors.Is(err, consensus.ErrRemoveLeader), errors.Is(err, consensus.ErrNotCaughtUp), errors.Is(err, consensus.ErrRemoved),
			errors.Is(err, consensus.ErrUnreachable):
			status = http.StatusConflict
		}
		return wire.Refusal(status, err.Error())
	}
	answer, err := json.Marshal(res)
	if err != nil {
		return g.failure(err)
	}
	return &wire.Response{Status: http.StatusOK, Committed: res.Changed, Body: answer}
}
