package apiserver

import (
	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/tunnel"
)

// Identity is the authenticated sender of a request.
type Identity = authn.Identity

// Streams holds the agents' sessions with this server, over which it dials them.
type Streams = tunnel.Streams

// NewStreams returns an empty set of sessions. A nil logger is silent.
func NewStreams(logger hclog.Logger) *Streams { return tunnel.NewStreams(logger) }

// ErrNoStream is returned by Streams.Dial when the node's agent has no session with this server,
// or does not respond on it.
var ErrNoStream = tunnel.ErrNoStream

// Relays are the ways to agents through the other servers.
type Relays = tunnel.Relays

// ErrRelaysFull is returned by one of the Relays that has its limit of streams.
var ErrRelaysFull = tunnel.ErrRelaysFull

// UnlessAbsent makes Streams.Dial give up on an agent that no server is connected to.
var UnlessAbsent = tunnel.UnlessAbsent
