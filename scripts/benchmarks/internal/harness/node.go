package harness

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/agent/upstream"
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
	body, err := json.Marshal(wire.Heartbeat{Sequence: n.sequence, BootID: n.Name})
	if err != nil {
		return err
	}
	data, err := roundTrip(upstream.WithRetry(ctx), n.Heartbeats, http.MethodPost, wire.PathHeartbeat, body)
	if err != nil {
		return err
	}
	var ack wire.HeartbeatAck
	if err := json.Unmarshal(data, &ack); err != nil {
		return err
	}
	if ack.Sequence != n.sequence {
		return fmt.Errorf("heartbeat %d was acknowledged as %d", n.sequence, ack.Sequence)
	}
	return nil
}

// Call sends an API request in JSON, and reads the whole response. For a watch it returns when that ends.
func (n *Node) Call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	return roundTrip(ctx, n.API, method, path, body)
}

func roundTrip(ctx context.Context, t http.RoundTripper, method, path string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+upstream.Host+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := t.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusCreated {
		err = &statusError{path, resp.StatusCode, data}
	}
	return data, err
}

type statusError struct {
	path string
	code int
	body []byte
}

func (e *statusError) Error() string { return fmt.Sprintf("%s: status %d: %s", e.path, e.code, e.body) }

// HasStatus reports whether a node's request failed with this HTTP status code.
func HasStatus(err error, code int) bool {
	var e *statusError
	return errors.As(err, &e) && e.code == code
}
