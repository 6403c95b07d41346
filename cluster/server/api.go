package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/net/http2"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/api/apiserver/token"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health"
	"github.com/shepherd-project/shepherd/cluster/health/dashboard"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/notify"
	"github.com/shepherd-project/shepherd/cluster/health/recorder"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/server/internal/serverlist"
	"github.com/shepherd-project/shepherd/fsm"
)

// handleForwarded is the leader's half of a request.
func (srv *instance) handleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	f := srv.forwards.Load()
	switch {
	case f == nil, !srv.notSuperseded.Load():
		return &wire.Response{NotLeader: true} // still starting
	case fromRevokedAdmin(req, srv.store.View()):
		return adminRefusal()
	case req.Path == serverlist.PathRecord:
		return srv.serverList.HandleForwarded(ctx, req)
	case f.gate.Handles(req):
		return f.gate.HandleForwarded(ctx, req)
	case srv.backupService.Handles(req):
		return srv.backupService.HandleForwarded(ctx, req)
	case notify.Handles(req):
		return srv.notify.HandleForwarded(ctx, req)
	case req.Path == history.PathNotes:
		return srv.recorder.HandleForwarded(ctx, req)
	default:
		if srv.quota != nil {
			srv.quota.BeforeWrite()
		}
		return f.api.HandleForwarded(recorder.WithUser(ctx, req), req)
	}
}

func (srv *instance) startAPI() (err error) {
	cfg := srv.cfg.API
	srv.serverList = srv.newServerList()
	srv.admin = newAdminRotation(srv)
	srv.decoder = resource.NewDecoder(cfg.DecoderBytes)
	srv.gate, err = join.NewGate(join.GateConfig{
		CA: srv.home.CA, Keys: srv.home.Keys, Store: srv.store, Cluster: srv.node, Name: srv.home.Name(), DataDir: srv.cfg.DataDir,
		CertificateTTL: srv.cfg.CertificateTTL, TokenTTL: srv.cfg.TokenTTL, Agents: srv.serverList, Logger: srv.logger,
		OwnCA: srv.ca.describe, Source: srv.home.Server, Dial: srv.cfg.Dial, Decoder: srv.decoder,
	})
	if err != nil {
		return err
	}
	cfg.Store, cfg.Consensus, cfg.Registry, cfg.Logger = srv.store, apiConsensus{srv.node, srv}, srv.registry, srv.logger.Named("api")
	cfg.Authenticate, cfg.Ready, cfg.Serving = srv.authenticate, srv.isReady, srv.node.Serving
	cfg.CheckNode, cfg.CaughtUp = join.CheckNodeKey, srv.node.CaughtUp
	cfg.Write.EvictionGrace = srv.cfg.Controllers.EvictionGrace
	cfg.Index, cfg.Decoder, cfg.Streams = srv.index, srv.decoder, srv.streams
	if srv.cfg.Audit.File != "" {
		if srv.audit, err = audit.Start(srv.cfg.Audit, srv.logger.Named("audit"), srv.registry); err != nil {
			return err
		}
		cfg.Audit = srv.audit
	}
	cfg.Tokens, err = token.New(token.Config{Store: srv.store, Key: srv.home.CA.SigningKey, Now: srv.now, CatchUp: cfg.Consensus.ReadIndex})
	if err != nil {
		return err
	}
	srv.tokens = cfg.Tokens
	srv.startFaults(cfg.Streams)
	if err := srv.newBackups(cfg.Streams); err != nil {
		return err
	}
	if err := srv.newMonitor(); err != nil {
		return err
	}
	cfg.CheckSite = srv.monitor.CheckSite
	cfg.NodeUsage = srv.monitor.NodeUsage
	cfg.EarlierServer = srv.monitor.EarlierServer
	if err := srv.newNotify(); err != nil {
		return err
	}
	if err := srv.newRecorder(); err != nil {
		return err
	}
	cfg.Reports = health.Reports(srv.monitor, srv.recorder)
	own := srv.ownRoutes()
	cfg.Paths, cfg.PauseReads = srv.rbacPaths(own), port.PauseReads
	if err := srv.ca.deriveKeys(); err != nil {
		return err
	}
	cfg.FrontProxy = srv.ca.frontProxyClient
	if srv.api, err = apiserver.New(cfg); err != nil {
		return err
	}
	srv.forwards.Store(&forwards{node: srv.node, gate: srv.gate, api: srv.api})
	routes := split(srv.dispatch(own), dashboard.Handler(srv.api))
	srv.http = &http.Server{
		Handler:             srv.refuseRevokedAdmins(srv.explainDates(srv.dated(srv.sendAway(routes)))),
		ReadHeaderTimeout:   10 * time.Second,
		IdleTimeout:         3 * time.Minute,
		MaxHeaderBytes:      64 << 10,
		MaxHeaderValueCount: port.MaxHeaderValues,
		ErrorLog:            srv.logger.Named("http").StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
	}
	port.TendClients(srv.http, srv.now, srv.tokenOwner)
	// All watches of a client share one connection.
	// Its window is the sum of its streams', so that a body that is queued for memory blocks no other.
	const streams = 2000
	if err := port.ServeHTTP2(srv.http, &http2.Server{
		MaxConcurrentStreams: streams, ReadIdleTimeout: 30 * time.Second, MaxReadFrameSize: 32 << 10,
		MaxUploadBufferPerStream: apiserver.BodyWindow, MaxUploadBufferPerConnection: streams * apiserver.BodyWindow,
	}); err != nil {
		return err
	}
	srv.port.SetRevoked(srv.revoked)
	srv.port.SetRevokedAdmins(srv.admin.isRevoked)
	srv.port.SetInside(srv.isOfPodOrNode)
	srv.loops.Go(func() {
		srv.followEvents(fsm.ReservationResource, srv.admin.notice, func(fsm.Key) { srv.admin.notice() })
	})
	srv.loops.Go(srv.closeRevoked)
	srv.loops.Go(srv.announceSteps)
	srv.loops.Go(srv.expireDecoded)
	srv.loops.Go(func() { srv.serverList.Run(srv.asking) })
	srv.loops.Go(srv.serveHTTP)
	srv.loops.Go(srv.serveAgents)
	srv.loops.Go(func() { srv.api.Aggregator.Run(srv.stopCh) })
	return nil
}

// propose is commit for the controllers.
func (srv *instance) propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	srv.api.Yield(ctx, cmd.Ops)
	return srv.commit(ctx, cmd)
}

// commit puts a command into the log. All writes of the API and the controllers pass here, so
// none can remove a Node and leave its credentials valid, or make a change that the history misses.
func (srv *instance) commit(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	cmd, err := join.RevokeDeletedNodes(srv.store.View(), cmd)
	if err != nil {
		return fsm.Result{}, err
	}
	cmd, err = srv.recorder.NoteChanges(ctx, cmd)
	if err != nil { // the history must not block a change
		srv.logger.Warn("cannot add to the history", "error", err)
	}
	if cmd, err = srv.recorder.NoteImages(ctx, cmd); err != nil {
		srv.logger.Warn("cannot add to the history", "error", err)
	}
	if srv.cfg.Propose != nil {
		return srv.cfg.Propose(ctx, cmd, srv.node.Propose)
	}
	return srv.node.Propose(ctx, cmd)
}

// sendAway closes the connection of a client that should ask another server, with the
// next answer. Clients keep a connection for hours, and are led to another server only
// when they open a new one.
func (srv *instance) sendAway(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if srv.node.Outdone() != nil {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// split sends Shepherd's own paths to own, and all others to rest. A single mux would
// redirect some of the API's paths.
func split(own, rest http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, wire.PathPrefix) {
			own.ServeHTTP(w, r)
			return
		}
		rest.ServeHTTP(w, r)
	})
}

func (srv *instance) serveHTTP() {
	if err := srv.http.Serve(srv.port.API()); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		srv.fail(fmt.Errorf("the API server exited: %w", err))
	}
}

// serveAgents accepts the connections that agents open for logs, exec and the like.
func (srv *instance) serveAgents() {
	streams := srv.api.Streams()
	for {
		conn, err := srv.port.Agents().Accept()
		if err != nil {
			return // the port was closed
		}
		peer, ok := conn.(*port.Conn)
		if !ok {
			_ = conn.Close() // the port hands out no other kind
			continue
		}
		srv.loops.Go(func() {
			if err := streams.Serve(conn, peer.Peer.Name); err != nil {
				srv.logger.Debug("an agent's stream ended", "node", peer.Peer.Name, "reason", err)
			}
		})
	}
}

// decodedTime is longer than the sweeps of the controllers, so what they read stays cached.
const decodedTime = 2 * time.Minute

func (srv *instance) expireDecoded() {
	for {
		select {
		case <-srv.stopCh:
			return
		case <-task.NextTick(decodedTime):
			srv.decoder.Expire()
		}
	}
}
