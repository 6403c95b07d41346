package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/port"
)

// maxSmallBody bounds the bodies on Shepherd's own paths, in bytes.
const maxSmallBody = 64 << 10

// apiPaths answers agents and administrators on the API port.
type apiPaths struct{ node *Node }

// Handler serves the cluster's own paths on the API port: heartbeat, status,
// transfer, meeting and the server list. Who may use them is decided by Config.Agent,
// Config.Admin and Config.Member.
func (n *Node) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+wire.PathHeartbeat, n.paths.heartbeat)
	mux.HandleFunc("GET "+wire.PathStatus, n.paths.status)
	mux.HandleFunc("POST "+wire.PathTransfer, n.paths.transfer)
	mux.HandleFunc("POST "+wire.PathRotateKey, n.paths.rotateKey)
	mux.HandleFunc("POST "+wire.PathMeet, n.paths.meet)
	mux.HandleFunc("GET "+wire.PathServers, n.paths.servers)
	return mux
}

func (p *apiPaths) isAdmin(r *http.Request) bool {
	return p.node.cfg.Admin != nil && p.node.cfg.Admin(r)
}

func (p *apiPaths) agentOf(r *http.Request) (string, bool) {
	if p.node.cfg.Agent == nil {
		return "", false
	}
	node, ok := p.node.cfg.Agent(r)
	return node, ok && node != ""
}

func (p *apiPaths) isMember(r *http.Request) bool {
	if p.node.cfg.Member != nil {
		return p.node.cfg.Member(r)
	}
	_, agent := p.agentOf(r)
	return agent || p.isAdmin(r)
}

// deny answers a request without the right credential.
func (p *apiPaths) deny(w http.ResponseWriter, what string) {
	p.writeJSON(w, http.StatusUnauthorized, wire.Error{Message: what})
}

func (p *apiPaths) writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	if err := json.NewEncoder(w).Encode(v); err != nil {
		p.node.logger.Debug("answer", "error", err)
	}
}

// readJSON reads a small body; it answers and returns false if there is none.
func (p *apiPaths) readJSON(w http.ResponseWriter, r *http.Request, v any) bool {
	body, err := port.ReadBody(w, r, maxSmallBody)
	if err == nil {
		err = json.Unmarshal(body, v)
	}
	if err != nil {
		p.writeJSON(w, http.StatusBadRequest, wire.Error{Message: "read request: " + err.Error()})
		return false
	}
	return true
}

func (p *apiPaths) heartbeat(w http.ResponseWriter, r *http.Request) {
	n := p.node
	node, ok := p.agentOf(r)
	if !ok {
		p.deny(w, "a valid agent certificate is required; if this machine's Node was deleted, it must join again with a join token and a new key")
		return
	}
	if !n.live.begin(node) {
		port.TooManyRequests(w, "too many pending heartbeats from this node")
		return
	}
	defer n.live.end(node)
	var beat wire.Heartbeat
	if !p.readJSON(w, r, &beat) {
		return
	}
	// Without the refusal, a node that reaches only this server would stay Ready and get no pods.
	replicas, err := 0, n.Outdone()
	if err == nil {
		replicas, err = n.Heartbeat(r.Context(), node)
	}
	if err != nil {
		n.metrics.heartbeats.WithLabelValues("unrecorded").Inc()
		p.writeJSON(w, http.StatusServiceUnavailable, wire.Error{Message: err.Error()})
		return
	}
	n.metrics.heartbeats.WithLabelValues("recorded").Inc()
	p.writeJSON(w, http.StatusOK, wire.HeartbeatAck{Sequence: beat.Sequence, Replicas: replicas})
}

func (p *apiPaths) status(w http.ResponseWriter, r *http.Request) {
	if !p.isAdmin(r) {
		p.deny(w, "an administrator certificate is required")
		return
	}
	p.writeJSON(w, http.StatusOK, p.node.Status(r.Context()))
}

func (p *apiPaths) servers(w http.ResponseWriter, r *http.Request) {
	if !p.isMember(r) {
		p.deny(w, "an agent or administrator certificate is required")
		return
	}
	p.writeJSON(w, http.StatusOK, wire.ServerList{Servers: p.node.Servers()})
}

// maxMeet bounds the addresses of one request.
const maxMeet = 32

func (p *apiPaths) meet(w http.ResponseWriter, r *http.Request) {
	if !p.isAdmin(r) {
		p.deny(w, "an administrator certificate is required")
		return
	}
	var req wire.MeetRequest
	if !p.readJSON(w, r, &req) {
		return
	}
	if len(req.Addresses) == 0 || len(req.Addresses) > maxMeet {
		p.writeJSON(w, http.StatusBadRequest, wire.Error{Message: fmt.Sprintf("%d addresses: between 1 and %d are needed", len(req.Addresses), maxMeet)})
		return
	}
	p.writeJSON(w, http.StatusOK, p.node.Meet(r.Context(), req.Addresses))
}

func (p *apiPaths) transfer(w http.ResponseWriter, r *http.Request) {
	n := p.node
	if !p.isAdmin(r) {
		p.deny(w, "an administrator certificate is required")
		return
	}
	var req wire.TransferRequest
	if !p.readJSON(w, r, &req) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), n.timing.Read)
	defer cancel()
	if err := n.Transfer(ctx, req.Name); err != nil {
		code := http.StatusConflict
		switch {
		case errors.Is(err, ErrUnknownServer):
			code = http.StatusNotFound
		case errors.Is(err, ErrNoLeader), errors.Is(err, ErrStopped):
			code = http.StatusServiceUnavailable
		}
		p.writeJSON(w, code, wire.Error{Message: err.Error()})
		return
	}
	l := n.leadership.Load()
	p.writeJSON(w, http.StatusOK, wire.TransferResponse{Leader: ServerName(string(l.leader)), Term: l.term})
}
