package consensus

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/port"
)

// maxSmallBody limits the bodies on Shepherd's own paths, in bytes.
const maxSmallBody = 64 << 10

// apiHandler serves agents and administrators on the API port.
type apiHandler struct {
	*replica
	readiness *readiness
	live      *liveness
	probes    *probeReports
	status    *statusReporter
	discovery *discovery
	transfer  *leaderTransfer
	forwarder *forwarder
}

// Register adds the node's routes on the API port.
func (n *Node) Register(mux routes.Mux) {
	h := &apiHandler{&n.replica, n.readiness, n.live, n.probes, n.status, n.discovery, n.transfer, n.forwarder}
	mux.Handle("POST "+wire.PathHeartbeat, h.limitHeartbeats(rpc.JSON(maxSmallBody, h.serveHeartbeat)))
	mux.Handle("GET "+wire.PathStatus, rpc.NoBody(h.serveStatus))
	mux.Handle("POST "+wire.PathTransfer, rpc.JSON(maxSmallBody, h.serveTransfer))
	mux.Handle("POST "+wire.PathRotateKey, h.serveRotateKey)
	mux.Handle("POST "+wire.PathMeet, rpc.JSON(maxSmallBody, h.serveMeet))
}

// limitHeartbeats refuses a heartbeat before its body is read, if its node has too many in flight.
func (h *apiHandler) limitHeartbeats(next rpc.Handler) rpc.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		node := routes.Caller(r)
		if !h.live.acquire(node) {
			port.TooManyRequests(w, "too many pending heartbeats from this node")
			return nil
		}
		defer h.live.release(node)
		return next(w, r)
	}
}

func (h *apiHandler) serveHeartbeat(r *http.Request, beat wire.Heartbeat) (*wire.HeartbeatAck, error) {
	if err := validateProbeReport(beat.Probes); err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%w", err)
	}
	node := routes.Caller(r)
	h.probes.receive(node, beat.Probes) // also during an election: the next leader needs it
	// Without the refusal, a node that reaches only this server would stay Ready and get no pods.
	replicas, err := 0, h.readiness.redirect()
	if err == nil {
		replicas, err = h.live.heartbeat(r.Context(), node)
	}
	if err != nil {
		h.metrics.heartbeats.WithLabelValues("unrecorded").Inc()
		return nil, err
	}
	h.metrics.heartbeats.WithLabelValues("recorded").Inc()
	return &wire.HeartbeatAck{Sequence: beat.Sequence, Replicas: replicas}, nil
}

func (h *apiHandler) serveStatus(r *http.Request) (wire.ClusterStatus, error) {
	return h.status.cluster(r.Context()), nil
}

// maxMeet limits the addresses of one request.
const maxMeet = 32

func (h *apiHandler) serveMeet(r *http.Request, req wire.MeetRequest) (*wire.MeetResponse, error) {
	if len(req.Addresses) == 0 || len(req.Addresses) > maxMeet {
		return nil, rpc.Errorf(http.StatusBadRequest, "%d addresses: between 1 and %d are needed", len(req.Addresses), maxMeet)
	}
	return h.discovery.meet(r.Context(), req.Addresses), nil
}

func (h *apiHandler) serveTransfer(r *http.Request, req wire.TransferRequest) (*wire.TransferResponse, error) {
	ctx, cancel := context.WithTimeout(r.Context(), h.timing.Read)
	defer cancel()
	switch err := h.transfer.request(ctx, req.Name); {
	case errors.Is(err, ErrUnknownServer):
		return nil, rpc.Errorf(http.StatusNotFound, "%w", err)
	case errors.Is(err, ErrNoLeader), errors.Is(err, ErrStopped):
		return nil, err
	case err != nil:
		return nil, rpc.Errorf(http.StatusConflict, "%w", err)
	}
	l := h.leadership.Load()
	return &wire.TransferResponse{Leader: ServerName(string(l.leader)), Term: l.term}, nil
}

// serveRotateKey takes an administrator's request at any server.
func (h *apiHandler) serveRotateKey(w http.ResponseWriter, r *http.Request) error {
	if _, err := rpc.ReadJSON[struct{}](w, r, maxSmallBody); err != nil {
		return err
	}
	res, err := h.forwarder.forward(r.Context(), &wire.Request{Method: http.MethodPost, Path: wire.PathRotateKey})
	if err != nil {
		return fmt.Errorf("rotate the data key: %w", err)
	}
	rpc.Relay(w, res)
	return nil
}
