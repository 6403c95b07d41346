// Package join lets machines into a cluster, and keeps what makes a machine a member.
//
//	machine                                  a server that is up
//	-------                                  -------------------
//	Home: data directory, lock, certificates
//	Client.Join      ── token, CSR ──>       Gate: checks the token, issues a certificate
//	open the port
//	Client.Enter     ── certificate ──>      Gate: asks the leader to add the server
//
// A Home is a server's directory and an AgentHome that of a node's agent. Tokens are
// kept in the cluster's state as hashes; each server has files with tokens of its own.
package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/fsm"
)

// pathMembers is for a server that has its certificate and whose port is open: it asks
// to become a member at that address. The body is a wire.Server.
const pathMembers = wire.PathPrefix + "members"

// Paths of requests from one server's gate to the leader's. They exist only on links.
const (
	pathClaim   = wire.PathPrefix + "gate/claim"
	pathMember  = wire.PathPrefix + "gate/member"
	pathTokens  = wire.PathPrefix + "gate/tokens"
	pathRemove  = wire.PathPrefix + "gate/remove"
	pathPromote = wire.PathPrefix + "gate/promote"
	pathRevoke  = wire.PathPrefix + "gate/revoke"
)

// maxJoinBody bounds a request to the gate, in bytes.
const maxJoinBody = 64 << 10

// Membership is what the gate needs of the cluster's node.
type Membership interface {
	Leadership() (term uint64, leading bool)
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	ReadIndex(context.Context) error
	Forward(context.Context, *wire.Request) (*wire.Response, error)
	Now() time.Time
	// Servers are those of the latest configuration.
	Servers() []wire.Server
	// AddServer makes the server a non-voter, to be promoted once it has
	// caught up, or changes its address. Called on the leader alone.
	AddServer(ctx context.Context, id, address string) error
	// RemoveServer and PromoteServer report whether they changed anything.
	// Called on the leader alone.
	RemoveServer(ctx context.Context, name string) (removed bool, err error)
	PromoteServer(ctx context.Context, name string) (promoted bool, err error)
}

// Agents are the cluster's nodes, which must not lose their last server.
type Agents interface {
	// BeforeRemoval returns an error while a node that responds knows no other server, except for leavingNode.
	// Its warning names the other such nodes.
	BeforeRemoval(ctx context.Context, gone wire.Server, leavingNode string) (warning string, err error)
}

// GateConfig is what a Gate needs.
type GateConfig struct {
	CA *pki.CA
	// Keys are handed to servers that join. Nil: there are none.
	Keys    *seal.Ring
	Store   *fsm.Store
	Cluster Membership
	// Agents delay the removal of a server. Nil: nothing does.
	Agents Agents
	// Name is the server's, and DataDir holds its token files.
	Name, DataDir string
	// CertificateTTL and TokenTTL are the lives of what the gate gives out.
	CertificateTTL, TokenTTL time.Duration
	Logger                   hclog.Logger

	// What follows is for a replacement of the CA. Without OwnCA, the gate serves none.
	OwnCA   func() ServerCA
	Source  *pki.Source // this server's certificate
	Dial    Dial        // nil means net.Dialer's
	Decoder *resource.Decoder
}

// Gate lets machines into the cluster. Every server has one. It checks tokens against its
// own store, issues certificates with its own copy of the CA, and asks the leader to record
// who has joined. Safe for concurrent use.
//
// A server joins in two steps. With its token it gets a certificate and the CA's key. When
// its port is open it shows that certificate on pathMembers, and becomes a member. So a
// server is only added at an address at which it answers.
type Gate struct {
	cfg        GateConfig
	logger     hclog.Logger
	verifier   *pki.Verifier
	undated    *pki.Verifier // for renewals
	adding     chan struct{} // capacity one: full while the leader looks at the configuration and changes it
	tokens     sync.Mutex    // held while the token files are replaced
	complaints port.LogLimit // of refused requests
	clone      atomic.Pointer[Clone]
}

// NewGate returns a gate. The CA must be able to issue.
func NewGate(cfg GateConfig) (*Gate, error) {
	if cfg.CA == nil || !cfg.CA.CanIssue() || cfg.Store == nil || cfg.Cluster == nil {
		return nil, errors.New("gate: a CA that can issue, a store and a cluster are needed")
	}
	if cfg.CertificateTTL <= 0 {
		cfg.CertificateTTL = pki.DefaultTTL
	}
	if cfg.TokenTTL <= 0 {
		cfg.TokenTTL = DefaultTokenTTL
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	return &Gate{
		adding: make(chan struct{}, 1), cfg: cfg, logger: cfg.Logger.Named("gate"),
		verifier: pki.NewMemberVerifier(cfg.CA, cfg.Cluster.Now), undated: pki.NewVerifier(cfg.CA, nil),
	}, nil
}

// joinResponse gives a server the whole CA too, unless that is plain.
type joinResponse struct {
	wire.JoinResponse
	Trust string `json:"trust,omitempty"`
}

// join is the first step of a server, and the only one of an agent. The token has been
// checked.
func (g *Gate) join(r *http.Request, req wire.JoinRequest) (*joinResponse, error) {
	token, err := bearer(r)
	if err != nil {
		return nil, err
	}
	if string(token.Role) != req.Role {
		return nil, rpc.Errorf(http.StatusForbidden, "%v: a %s token does not let a machine join as %q", pki.ErrTokenRole, token.Role, req.Role)
	}
	csr, err := pki.ParseCSR([]byte(req.CSR))
	if err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
	}
	ca := g.cfg.CA.Snapshot() // before the record, so that it has no key of a replacement that the record lacks
	record, err := ReadCARecord(g.cfg.Store.View())
	if err := cmp.Or(err, checkJoinsOpen(record)); err != nil {
		return nil, err
	}
	issue := pki.Request{Role: token.Role, Name: req.Name, Hosts: req.SANs, TTL: g.cfg.CertificateTTL}
	if token.Role == pki.RoleServer {
		if err := g.admitServer(req); err != nil {
			return nil, err
		}
		issue.Name = req.ID
	} else {
		hash, err := pki.KeyHash(csr.PublicKey)
		if err != nil {
			return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
		}
		if err := g.ask(r.Context(), pathClaim, nodeClaim{Node: req.Name, KeyHash: hash}); err != nil {
			return nil, err
		}
	}
	cert, err := ca.IssueCSR([]byte(req.CSR), issue, g.cfg.Cluster.Now())
	if err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
	}
	g.logger.Info("machine is joining", "role", req.Role, "name", req.Name, "token", token.ID, "version", req.Version)
	res := joinResponse{JoinResponse: wire.JoinResponse{
		ClusterID: ca.ClusterID(), Certificate: string(cert), CA: string(ca.CertPEM()), Servers: g.cfg.Cluster.Servers(),
	}}
	if token.Role == pki.RoleServer {
		res.CAKey = string(ca.KeyPEM())
		if !ca.IsPlain() {
			res.Trust = string(ca.Encode())
		}
		if g.cfg.Keys != nil {
			res.DataKeys = string(g.cfg.Keys.Keys().Encode())
		}
	}
	return &res, nil
}

func bearer(r *http.Request) (pki.Token, error) {
	text, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		return pki.Token{}, rpc.Errorf(http.StatusUnauthorized, "a join needs a token")
	}
	token, err := pki.ParseToken(text)
	if err != nil {
		return token, rpc.Errorf(http.StatusUnauthorized, "%v", err)
	}
	return token, nil
}

// admitServer refuses a server that cannot become a member, before it gets the CA's
// key.
func (g *Gate) admitServer(req wire.JoinRequest) error {
	if !consensus.IsServerID(req.ID, req.Name) {
		return rpc.Errorf(http.StatusBadRequest, "server ID %q must be the name %q, a dash and eight hexadecimal digits", req.ID, req.Name)
	}
	if _, _, err := net.SplitHostPort(req.Address); err != nil {
		return rpc.Errorf(http.StatusBadRequest, "server address %q: %v", req.Address, err)
	}
	return g.checkPlace(wire.Server{ID: req.ID, Name: req.Name, Address: req.Address})
}

// checkPlace refuses a server if another member has its name or address.
func (g *Gate) checkPlace(s wire.Server) error {
	for _, m := range g.cfg.Cluster.Servers() {
		switch {
		case m.ID == s.ID:
		case consensus.ServerName(m.ID) == s.Name && m.Address == s.Address:
			// This machine was rebuilt. The leader checks that.
		case consensus.ServerName(m.ID) == s.Name:
			return rpc.Errorf(http.StatusConflict, "the server name %q is in use by %s at %s: choose another --name, or remove that server "+
				"first if it is permanently lost: sheepctl cluster remove %s --server-only", s.Name, m.ID, m.Address, m.ID)
		case m.Address == s.Address && g.isMember(s.ID):
			// This server has moved, and the other one may have moved, too. The leader
			// checks that.
		case m.Address == s.Address:
			return rpc.Errorf(http.StatusConflict, "the address %s is in use by server %s: choose another --advertise, or remove that server "+
				"first if it is permanently lost: sheepctl cluster remove %s --server-only", s.Address, m.ID, m.ID)
		}
	}
	return nil
}

// member is the second step of a server.
func (g *Gate) member(r *http.Request, s wire.Server) (*wire.ServerList, error) {
	id := routes.Caller(r)
	if s.ID != id || consensus.ServerName(s.ID) != s.Name {
		return nil, rpc.Errorf(http.StatusForbidden, "the certificate belongs to server %q, not to %q (%q)", id, s.ID, s.Name)
	}
	if _, _, err := net.SplitHostPort(s.Address); err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "server address %q: %v", s.Address, err)
	}
	record, err := ReadCARecord(g.cfg.Store.View())
	if err != nil {
		return nil, err
	}
	hasNewKey := record.Sealed[pki.CertKeyHash(r.TLS.PeerCertificates[0])] != nil // it has set its log aside since
	if err := checkJoinsOpen(record); err != nil && !hasNewKey && !g.isMember(s.ID) {
		return nil, err
	}
	if err := g.ask(r.Context(), pathMember, s); err != nil {
		return nil, err
	}
	return &wire.ServerList{Servers: g.cfg.Cluster.Servers()}, nil
}

// renew gives an agent a new certificate for the key that it has.
func (g *Gate) renew(r *http.Request, req wire.RenewRequest) (*wire.RenewResponse, error) {
	node := routes.Caller(r)
	csr, err := pki.ParseCSR([]byte(req.CSR))
	if err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
	}
	hash, err := pki.KeyHash(csr.PublicKey)
	if err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
	}
	if hash != pki.CertKeyHash(r.TLS.PeerCertificates[0]) {
		return nil, rpc.Errorf(http.StatusForbidden, "a renewal must use the same key; a new key requires a join token")
	}
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return nil, fmt.Errorf("the cluster is unavailable: %w", err)
	}
	view := g.cfg.Store.View()
	if err := CheckNodeKey(view, node, hash); err != nil {
		return nil, rpc.Errorf(http.StatusForbidden, "%v", err)
	}
	ca := g.cfg.CA.Snapshot()
	if view.Get(nodeReservation(node)) == nil && !ca.Signed(r.TLS.PeerCertificates[0]) {
		return nil, rpc.Errorf(http.StatusForbidden, "the cluster has no record of the key of node %q: this machine needs a join token", node)
	}
	// Earlier releases did not revoke the key of a deleted Node.
	if view.Get(fsm.Key{Resource: "nodes", Name: node}) == nil {
		if _, holder, err := readHolder(view, node); err != nil || g.cfg.Cluster.Now().Sub(holder.Time).Abs() >= claimGrace {
			return nil, rpc.Errorf(http.StatusForbidden, "there is no Node %q: this machine needs a join token", node)
		}
	}
	cert, err := ca.IssueCSR([]byte(req.CSR), pki.Request{Role: pki.RoleAgent, Name: node, TTL: g.cfg.CertificateTTL}, g.cfg.Cluster.Now())
	if err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
	}
	return &wire.RenewResponse{Certificate: string(cert), CA: string(ca.CertPEM()), Servers: g.cfg.Cluster.Servers()}, nil
}
