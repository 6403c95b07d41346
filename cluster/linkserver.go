package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// linkServer serves the links of other servers. Whoever has a link is a server of
// this cluster: the listener has checked it.
type linkServer struct {
	node *Node
	http *http.Server
}

func newLinkServer(n *Node) *linkServer {
	s := &linkServer{node: n}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP1(true) // for the failure detector's pings, which begin as HTTP/1.1
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+wire.LinkForward, n.forwarder.link)
	mux.HandleFunc("POST "+wire.LinkForwards, n.forwarder.linkStream)
	mux.HandleFunc("POST "+wire.LinkReadIndex, s.readIndex)
	mux.HandleFunc("POST "+wire.LinkTerm, s.term)
	mux.HandleFunc("POST "+wire.LinkHeartbeat, n.live.linkHeartbeat)
	mux.HandleFunc("POST "+wire.LinkAges, n.live.linkAges)
	mux.HandleFunc("POST "+wire.LinkStatus, s.status)
	mux.HandleFunc("POST "+wire.LinkTransfer, s.transfer)
	mux.HandleFunc("POST "+wire.LinkKeys, n.keys.link)
	mux.HandleFunc("POST "+wire.LinkLevel, n.commandLevels.link)
	mux.HandleFunc("POST "+wire.LinkDigest, n.trust.link)
	mux.HandleFunc("POST "+wire.LinkMeet, s.meet)
	mux.HandleFunc("POST "+linkReach, n.members.reach.link)
	mux.HandleFunc("GET "+wire.LinkWatch, s.watch)
	mux.HandleFunc("GET "+wire.LinkRelay, s.relay)
	if n.cfg.LinkHandler != nil {
		mux.Handle("/", n.cfg.LinkHandler)
	}
	s.http = &http.Server{
		Handler:     mux,
		Protocols:   &protocols,
		BaseContext: func(net.Listener) context.Context { return n.ctx },
		ErrorLog:    n.logger.Named("link").StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          n.cfg.MaxForwards + 1024,
			SendPingTimeout:               linkPing,
			PingTimeout:                   linkPing,
			WriteByteTimeout:              2 * linkPing,
			MaxReadFrameSize:              linkFrame,
			MaxReceiveBufferPerConnection: 4<<20 - 1,
			MaxReceiveBufferPerStream:     4<<20 - 1,
		},
	}
	return s
}

// run serves until the node stops.
func (s *linkServer) run() {
	n := s.node
	l := &hidingListener{Listener: n.cfg.LinkListener, open: newConnSet()}
	defer l.open.closeAll()
	err := s.http.Serve(l)
	if err != nil && !errors.Is(err, http.ErrServerClosed) && n.ctx.Err() == nil {
		n.logger.Error("peer link server stopped", "error", err)
	}
	<-n.ctx.Done()
}

// hidingListener hides the type of its connections. HTTP would recognize a TLS
// connection and look there for a protocol that it knows.
type hidingListener struct {
	net.Listener
	open *connSet
}

// Accept waits for a peer's connection.
func (l *hidingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.open.track(conn)
}

// readLink reads a request's body, or answers why it cannot.
func readLink[R any](w http.ResponseWriter, r *http.Request, limit int64, decode func([]byte) (*R, error)) (*R, bool) {
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
		return nil, false
	}
	msg, err := decode(data)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return nil, false
	}
	return msg, true
}

// write sends an answer. When that fails the connection is gone, and the
// other side knows it.
func (s *linkServer) write(w http.ResponseWriter, data []byte) {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(len(data)))
	if _, err := w.Write(data); err != nil {
		s.node.logger.Debug("response on link", "error", err)
	}
}

// linkBudget is how long the sender of a request still waits for the answer, but at
// most d.
func linkBudget(r *http.Request, d time.Duration) time.Duration {
	ms, err := strconv.ParseInt(r.Header.Get(wire.HeaderTimeout), 10, 64)
	if err != nil || ms <= 0 || ms > d.Milliseconds() {
		return d
	}
	return time.Duration(ms) * time.Millisecond
}

func (s *linkServer) term(w http.ResponseWriter, r *http.Request) {
	if _, ok := readLink(w, r, wire.MaxSmall, wire.DecodeTermQuery); !ok {
		return
	}
	s.write(w, wire.EncodeTermReply(s.node.termReply()))
}

func (s *linkServer) readIndex(w http.ResponseWriter, r *http.Request) {
	n := s.node
	ctx, cancel := context.WithTimeout(r.Context(), linkBudget(r, n.timing.Read))
	defer cancel()
	n.reads.awaitOwnLeadership(ctx)
	index, err := n.reads.confirms.join(ctx)
	switch {
	case errors.Is(err, ErrNotLeader), errors.Is(err, ErrStopped):
		s.write(w, wire.EncodeReadIndexReply(&wire.ReadIndexReply{NotLeader: true}))
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		s.write(w, wire.EncodeReadIndexReply(&wire.ReadIndexReply{Term: n.leadership.Load().term, Index: index}))
	}
}

func (f *forwarder) link(w http.ResponseWriter, r *http.Request) {
	req, ok := readLink(w, r, wire.MaxMessage, wire.DecodeRequest)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), linkBudget(r, f.node.timing.Forward))
	defer cancel()
	f.node.linkServer.write(w, wire.EncodeResponse(f.lead(ctx, req)))
}

func (s *linkServer) status(w http.ResponseWriter, _ *http.Request) {
	s.write(w, wire.EncodeServerStatus(s.node.serverStatus()))
}

func (s *linkServer) transfer(w http.ResponseWriter, r *http.Request) {
	req, ok := readLink(w, r, wire.MaxSmall, wire.DecodeTransferRequest)
	if !ok {
		return
	}
	if err := s.node.transferHere(r.Context(), req.Name); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	s.write(w, nil)
}

// memberOf finds a server by ID or name.
func memberOf(servers []raft.Server, name string) (raft.Server, bool) {
	for _, s := range servers {
		if string(s.ID) == name || ServerName(string(s.ID)) == name {
			return s, true
		}
	}
	return raft.Server{}, false
}
func (l *liveness) linkHeartbeat(w http.ResponseWriter, r *http.Request) {
	n := l.node
	rec, ok := readLink(w, r, wire.MaxSmall, wire.DecodeHeartbeatRecord)
	if !ok {
		return
	}
	if err := n.trust.problem(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	for _, a := range rec.Ages {
		l.record(a.Node, a.Age)
	}
	n.linkServer.write(w, wire.EncodeHeartbeatRecorded(&wire.HeartbeatRecorded{ID: n.cfg.ID}))
}

func (l *liveness) linkAges(w http.ResponseWriter, _ *http.Request) {
	l.node.linkServer.write(w, wire.EncodeAgesReply(l.reply()))
}

// meet learns where other members are and says who this server is.
func (s *linkServer) meet(w http.ResponseWriter, r *http.Request) {
	n := s.node
	list, ok := readLink(w, r, wire.MaxSmall, decodeServerList)
	if !ok {
		return
	}
	n.where.learn(slices.DeleteFunc(list.Servers, func(s wire.Server) bool { return s.ID == n.cfg.ID }))
	n.paths.writeJSON(w, http.StatusOK, wire.ServerList{Servers: []wire.Server{{ID: n.cfg.ID, Name: n.cfg.Name, Address: n.cfg.Address}}})
}
