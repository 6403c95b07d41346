package consensus

import (
	"net/http"
	"strconv"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/connset"
)

// linkRoutes are the paths that other servers call.
func (n *Node) linkRoutes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+wire.LinkForward, n.forwarder.serveLink)
	mux.HandleFunc("POST "+wire.LinkForwards, n.forwarder.serveStream)
	mux.HandleFunc("POST "+wire.LinkReadIndex, n.reads.serveLink)
	mux.HandleFunc("POST "+wire.LinkTerm, n.serveTerm)
	mux.HandleFunc("POST "+wire.LinkHeartbeat, n.live.serveHeartbeat)
	mux.HandleFunc("POST "+wire.LinkProbes, n.probes.serveLink)
	mux.HandleFunc("POST "+wire.LinkAges, n.live.serveAges)
	mux.HandleFunc("POST "+wire.LinkStatus, n.status.serveLink)
	mux.HandleFunc("POST "+wire.LinkTransfer, n.transfer.serveLink)
	mux.HandleFunc("POST "+wire.LinkKeys, n.keys.serveLink)
	mux.HandleFunc("POST "+wire.LinkLevel, n.commandLevels.serveLink)
	mux.HandleFunc("POST "+wire.LinkDigest, n.stateChecker.serveLink)
	mux.HandleFunc("POST "+wire.LinkMeet, n.discovery.serveLink)
	mux.HandleFunc("POST "+linkLog, n.witness.serveLink)
	mux.HandleFunc("POST "+linkReach, n.reach.serveLink)
	mux.HandleFunc("GET "+wire.LinkWatch, n.detector.ServeHTTP)
	mux.HandleFunc("GET "+wire.LinkRelay, n.relay.serveLink)
	if n.cfg.LinkHandler != nil {
		mux.Handle("/", n.cfg.LinkHandler)
	}
	return mux
}

// serveLinks serves until the node stops.
func (n *Node) serveLinks() {
	open := connset.New()
	defer open.CloseAll()
	if err := n.linkServer.Serve(n.cfg.LinkListener, open); err != nil && n.ctx.Err() == nil {
		n.logger.Error("peer link server stopped", "error", err)
	}
	<-n.ctx.Done()
}

// respond sends a response on a link. If that fails the connection is gone, and the other side
// knows it.
func (r *replica) respond(w http.ResponseWriter, data []byte) {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(len(data)))
	if _, err := w.Write(data); err != nil {
		r.logger.Debug("response on link", "error", err)
	}
}

// respondJSON is respond for the few messages on links that are JSON.
func (r *replica) respondJSON(w http.ResponseWriter, v any) {
	if err := rpc.Respond(w, http.StatusOK, v); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}
