package harness

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/agent/upstream/nodewatch"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Fleet creates the simulated nodes of a cluster. It is safe for concurrent use.
type Fleet struct {
	// Dials counts the connection attempts of all nodes.
	Dials atomic.Int64

	ca       *pki.CA
	verifier *pki.Verifier
	seeds    []string
}

// NewFleet loads the CA of a started cluster.
func NewFleet(c *Cluster) (*Fleet, error) {
	ca, err := pki.LoadCA(filepath.Join(c.Servers[0].Dir, "pki"))
	if err != nil {
		return nil, err
	}
	f := &Fleet{ca: ca, verifier: pki.NewVerifier(ca, time.Now)}
	for _, s := range c.Servers {
		f.seeds = append(f.seeds, s.Address)
	}
	return f, nil
}

// Node is a simulated node: an agent's identity, and the real agent's failover client. As in the agent,
// heartbeats have a connection of their own. The benchmark decides what it sends, and when.
type Node struct {
	Name            string
	Pool            *upstream.Pool
	API, Heartbeats *upstream.Transport

	sequence uint64
}

// NewNode issues a node's certificate. It sends nothing.
func (f *Fleet) NewNode(name string) (*Node, error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	keyPEM, keyErr := pki.EncodeKey(key)
	certPEM, issueErr := f.ca.Issue(pki.Request{Role: pki.RoleAgent, Name: name, Public: &key.PublicKey}, time.Now())
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err := errors.Join(keyErr, issueErr, err); err != nil {
		return nil, fmt.Errorf("certificate of %s: %w", name, err)
	}
	config := f.verifier.ClientConfig(nil)
	config.Certificates = []tls.Certificate{cert}
	cfg := upstream.DefaultConfig()
	cfg.Seeds = slices.Clone(f.seeds)
	cfg.TLS = func() (*tls.Config, error) {
		f.Dials.Add(1)
		return config, nil
	}
	pool, err := upstream.New(cfg)
	if err != nil {
		return nil, err
	}
	if err := pool.Update(cfg.Seeds); err != nil { // shuffles the servers
		return nil, err
	}
	return &Node{Name: name, Pool: pool, API: pool.NewTransport(), Heartbeats: pool.NewQuietTransport()}, nil
}

// Heartbeat sends the next heartbeat, and checks its acknowledgement. Calls must not overlap.
func (n *Node) Heartbeat(ctx context.Context) error {
	n.sequence++
	beat := wire.Heartbeat{Sequence: n.sequence, BootID: n.Name}
	var ack wire.HeartbeatAck
	if err := apiclient.Call(upstream.WithRetry(ctx), n.Heartbeats, http.MethodPost, wire.PathHeartbeat, beat, &ack); err != nil {
		return err
	}
	if ack.Sequence != n.sequence {
		return fmt.Errorf("heartbeat %d was acknowledged as %d", n.sequence, ack.Sequence)
	}
	return nil
}

// Follow runs a reflector in the agent's loop until ctx ends. nodes returns the cluster's size, and failed gets
// the error of each list that fails or watch that breaks.
func Follow(ctx context.Context, r *listwatch.Reflector, nodes func() int, failed func(error)) {
	nodewatch.KeepWatching(ctx, hclog.NewNullLogger(), "watch", nodes, func(ctx context.Context) error {
		err := r.Run(ctx)
		if !errors.Is(err, listwatch.ErrEnded) && ctx.Err() == nil {
			failed(err)
		}
		return err
	})
}
