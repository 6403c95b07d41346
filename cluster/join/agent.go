package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

const agentFile = "agent.json"

// agentRecord says which node a directory belongs to; written last.
type agentRecord struct {
	Version   int      `json:"version"`
	ClusterID string   `json:"clusterID"`
	Node      string   `json:"node"`
	Servers   []string `json:"servers"` // HOST:PORT, as of the join
}

// AgentHome is what lets a machine be a node: its certificate, in a directory
// that no other process uses. The source is safe for concurrent use, the rest
// is not.
type AgentHome struct {
	dir    string
	lock   *os.File
	record agentRecord
	CA     *pki.CA // nil until joined; without its key
	Source *pki.Source

	renewalFailures atomic.Uint64
	changingCA      chan struct{} // a lock
}

// OpenAgentHome makes the directory if needed, locks it and reads what it holds.
func OpenAgentHome(dir string) (*AgentHome, error) {
	lock, err := storage.Lock(dir)
	if err != nil {
		return nil, err
	}
	h := &AgentHome{dir: dir, lock: lock, changingCA: make(chan struct{}, 1)}
	if err := h.read(); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}

// Close gives up the lock.
func (h *AgentHome) Close() error { return h.lock.Close() }

// Node is the name that the machine joined under, "" before it did.
func (h *AgentHome) Node() string { return h.record.Node }

// Servers are the addresses known when the machine joined.
func (h *AgentHome) Servers() []string { return h.record.Servers }

// Joined reports whether the machine holds a certificate that is still good.
func (h *AgentHome) Joined(now time.Time) bool {
	return h.record.Node != "" && h.Source.Leaf() != nil && now.Before(h.Source.Leaf().NotAfter)
}

func (h *AgentHome) read() (err error) {
	if err := h.useNextKey(); err != nil {
		return err
	}
	if h.Source, err = pki.OpenSource(h.dir, agentKey); err != nil {
		return fmt.Errorf("agent directory %s is corrupt: %w", h.dir, err)
	}
	path := filepath.Join(h.dir, agentFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return storage.Explain("read", path, err)
	}
	if err := json.Unmarshal(text, &h.record); err != nil {
		return fmt.Errorf("agent directory %s is corrupt: %s cannot be read (%w)", h.dir, agentFile, err)
	}
	if h.record.Version != 1 {
		return fmt.Errorf("agent directory %s was written by a newer version (format %d); this one supports format 1", h.dir, h.record.Version)
	}
	if h.CA, err = pki.LoadCA(h.dir); err != nil {
		return fmt.Errorf("agent directory %s is corrupt: %w", h.dir, err)
	}
	if h.CA.ClusterID() != h.record.ClusterID {
		return fmt.Errorf("agent directory %s is corrupt: its node belongs to cluster %s, its CA to cluster %s", h.dir, h.record.ClusterID, h.CA.ClusterID())
	}
	return nil
}

// CheckNode refuses to run the directory's node under another name.
func (h *AgentHome) CheckNode(node string) error {
	if h.record.Node != "" && node != "" && node != h.record.Node {
		return fmt.Errorf("agent directory %s belongs to node %q, not to %q: use the original name, or another directory", h.dir, h.record.Node, node)
	}
	return nil
}

// CheckToken refuses a token of another cluster than the directory's.
func (h *AgentHome) CheckToken(token pki.Token) error {
	if h.CA == nil {
		return nil
	}
	if err := checkPin(h.dir, h.CA, token); err != nil {
		return fmt.Errorf("%w. If this cluster's CA was replaced while the machine was away, run `sheepctl cluster up`, or remove %s", err,
			filepath.Join(h.dir, agentKey+".crt"))
	}
	return nil
}

// admitToken returns the client with which the machine may join by a token.
//
// Invariant: a machine takes a CA that it does not accept only if its certificate was removed, which is the operator's
// word. An old token is none, because a thief may have the key of a former CA.
func (h *AgentHome) admitToken(j *Client, token pki.Token) (*Client, error) {
	switch {
	case h.CA == nil || h.CA.Accepts(token.CAPin):
		return j, nil
	case h.Source.Leaf() != nil && h.CA.Knows(token.CAPin):
		return nil, fmt.Errorf("its join token is outdated: %w", pki.ErrReplaced)
	case h.Source.Leaf() != nil:
		return nil, h.CheckToken(token)
	}
	checking := *j
	checking.checkCA = func(ca *pki.CA) error {
		if ca.ClusterID() != h.CA.ClusterID() {
			return fmt.Errorf("%w: %w", ErrRefused, errOtherCluster(h.dir, h.CA))
		}
		return nil
	}
	return &checking, nil
}

// Join gets a certificate for the node, for the key that the directory has:
// so a machine whose certificate has expired comes back under its name. If that
// key is refused, it may have been revoked, and Join goes on as Rejoin.
func (h *AgentHome) Join(ctx context.Context, j *Client, token pki.Token, node, version string) error {
	err := h.join(ctx, j, token, h.Source, node, version)
	if errors.Is(err, ErrRefused) && h.Node() == node {
		return h.Rejoin(ctx, j, token, version)
	}
	return err
}

// join gets a certificate for the source's key.
func (h *AgentHome) join(ctx context.Context, j *Client, token pki.Token, source *pki.Source, node, version string) error {
	if token.Role != pki.RoleAgent {
		return fmt.Errorf("%w: an agent joins with an agent token, this one is for the role %q", pki.ErrTokenRole, token.Role)
	}
	j, err := h.admitToken(j, token)
	if err != nil {
		return err
	}
	csr, err := pki.NewCSR(source.Key(), nil)
	if err != nil {
		return err
	}
	res, ca, err := j.Join(ctx, token, wire.JoinRequest{Role: string(pki.RoleAgent), Name: node, CSR: string(csr), Version: version})
	if err != nil {
		return err
	}
	if err := pki.SaveCA(h.dir, ca); err != nil {
		return err
	}
	if err := source.Install([]byte(res.Certificate)); err != nil {
		return err
	}
	h.CA = ca
	h.record = agentRecord{Version: 1, ClusterID: ca.ClusterID(), Node: node}
	for _, s := range res.Servers {
		h.record.Servers = append(h.record.Servers, s.Address)
	}
	text, err := json.MarshalIndent(h.record, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", agentFile, err)
	}
	return pki.WriteFile(filepath.Join(h.dir, agentFile), append(text, '\n'))
}
