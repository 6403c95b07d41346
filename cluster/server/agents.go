package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/server/internal/agentrelay"
	"github.com/shepherd-project/shepherd/cluster/server/internal/serverlist"
)

// newStreams makes the agents' sessions, and the relay between them and the other servers.
func (srv *instance) newStreams(dialLink func(ctx context.Context, address string) (net.Conn, error)) {
	srv.streams = apiserver.NewStreams(srv.logger.Named("api"))
	config := agentrelay.Config{
		DialLink: dialLink, DialAgent: srv.streams.DialDirect, ReserveWindow: srv.streams.ReserveWindow, Logger: srv.logger.Named("relay"),
		Peers: func() []wire.Server {
			return slices.DeleteFunc(srv.node.Servers(), func(s wire.Server) bool { return s.ID == srv.node.ID() })
		},
	}
	srv.relay, srv.extensionRelay = agentrelay.New(config), agentrelay.New(config)
	srv.streams.SetRelays(apiserver.Relays{General: dialThrough(srv.relay), Extensions: dialThrough(srv.extensionRelay)})
}

func dialThrough(relay *agentrelay.Relay) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, node string) (net.Conn, error) {
		conn, err := relay.Dial(ctx, node)
		if errors.Is(err, agentrelay.ErrBusy) {
			return nil, apiserver.ErrRelaysFull
		}
		return conn, err
	}
}

func (srv *instance) newServerList() *serverlist.Keeper {
	return serverlist.New(serverlist.Config{
		Cluster: srv.node, Store: srv.store, ReadIndex: apiConsensus{srv.node, srv}.ReadIndex, VIP: srv.cfg.sharedAddress(),
		Reaches: srv.reachesAgent, Logger: srv.logger.Named("server-list"),
	})
}

// serveServers gives an agent's request to the keeper. An administrator needs the list also without a leader.
func (srv *instance) serveServers(w http.ResponseWriter, r *http.Request) error {
	if node := routes.Caller(r); node != "" {
		srv.serverList.ServeAgent(w, r, node)
		return nil
	}
	return rpc.Respond(w, http.StatusOK, wire.ServerList{Servers: srv.node.Servers()})
}

// reachesAgent reports whether a node's agent responds on its connection to a member.
func (srv *instance) reachesAgent(ctx context.Context, member wire.Server, node string) bool {
	var conn net.Conn
	var err error
	if member.ID == srv.node.ID() {
		conn, err = srv.streams.DialDirect(ctx, node)
	} else {
		conn, err = srv.relay.DialVia(ctx, member.Address, node)
	}
	if err == nil {
		_ = conn.Close() // nothing was sent on it
	}
	return err == nil
}

// diagnoseAgents does not miss an agent that has yet to learn of this server.
func (srv *instance) diagnoseAgents() *wire.AgentLinks {
	view := srv.store.View()
	var nodes []string
	for o := range view.List("nodes", "") {
		nodes = append(nodes, o.Key.Name)
	}
	all := srv.streams.Links(nodes)
	links := &wire.AgentLinks{Unsettled: all.Unsettled}
	for _, node := range all.Missing {
		if slices.Contains(serverlist.Stored(view, node), srv.cfg.Advertise) {
			links.Missing = append(links.Missing, node)
		} else {
			links.Unsettled = append(links.Unsettled, node)
		}
	}
	return links
}
