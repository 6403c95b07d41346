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
	"encoding/json"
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
	"github.com/shepherd-project/shepherd/cluster/consensus"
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
	// IsAdministrator reports whether a request without an administrator certificate may change the members. Nil: none may.
	IsAdministrator func(*http.Request) bool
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

// Register puts the gate's paths on the mux.
func (g *Gate) Register(mux *http.ServeMux) {
	mux.HandleFunc("POST "+wire.PathJoin, g.serve(g.checkBearer, g.join))
	mux.HandleFunc("POST "+wire.PathRenew, g.serve(g.mayRenew, g.renew))
	mux.HandleFunc("POST "+pathMembers, g.serve(g.only(pki.RoleServer), g.member))
	mux.HandleFunc("POST "+wire.PathRemove, g.serve(g.mayAdminister, g.administer(g.remove)))
	mux.HandleFunc("POST "+wire.PathPromote, g.serve(g.mayAdminister, g.administer(g.promote)))
	mux.HandleFunc("POST "+wire.PathRotateToken, g.serve(g.only(pki.RoleAdmin), g.rotateToken))
	mux.HandleFunc("POST "+PathAdminCertificate, g.serve(g.only(pki.RoleAdmin), g.issueAdmin))
	mux.HandleFunc("POST "+PathRotateAdmin, g.serve(g.only(pki.RoleAdmin), g.rotateAdmin))
	mux.HandleFunc("POST "+PathReassignNode, g.serve(g.only(pki.RoleAdmin), g.reassignNode))
	mux.HandleFunc("POST "+pathSupersession, g.serve(g.only(pki.RoleServer), g.supersession))
	mux.HandleFunc("POST "+pathClone, g.serve(g.only(pki.RoleServer), g.noteClone))
	if g.cfg.OwnCA != nil {
		mux.HandleFunc("POST "+PathRotateCA, g.serve(g.only(pki.RoleAdmin), g.rotateCA))
		mux.HandleFunc("POST "+pathServerCA, g.serve(g.only(pki.RoleServer), g.ownCA))
		mux.HandleFunc("POST "+pathNodeCA, g.serve(g.mayRenew, g.followNode))
	}
}

// refused is an error with the status that it is answered with.
type refused struct {
	status int
	reason string
}

func (r *refused) Error() string { return r.reason }

func refuse(status int, format string, args ...any) error {
	return &refused{status, fmt.Sprintf(format, args...)}
}

// serve reads a body of bounded size and answers in JSON. It calls may first, so that
// nothing is read from a caller without the right credential.
func (g *Gate) serve(may func(*http.Request) error, fn func(*http.Request, []byte) (any, error)) http.HandlerFunc {
	ask := func(w http.ResponseWriter, r *http.Request) (any, error) {
		if err := may(r); err != nil {
			return nil, err
		}
		body, err := port.ReadBody(w, r, maxJoinBody)
		if err != nil {
			return nil, refuse(http.StatusRequestEntityTooLarge, "the body is larger than %d bytes, was truncated or took longer than %v", maxJoinBody, port.BodyPatience)
		}
		return fn(r, body)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		status := http.StatusOK
		answer, err := ask(w, r)
		if err != nil {
			status = http.StatusServiceUnavailable // the cluster has a problem, not the caller
			var no *refused
			if errors.As(err, &no) {
				status = no.status
			}
			answer = wire.Error{Message: err.Error()}
			if n := g.complaints.Due(); n > 0 {
				g.logger.Warn("refused", "path", r.URL.Path, "remote", r.RemoteAddr, "status", status, "reason", err, "refused", n)
			}
		}
		out, err := json.Marshal(answer)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		if _, err := w.Write(out); err != nil {
			g.logger.Debug("the client disconnected before the response", "error", err)
		}
	}
}

// checkBearer refuses callers without a good token.
func (g *Gate) checkBearer(r *http.Request) error {
	token, err := bearer(r)
	if err != nil {
		return err
	}
	g.noteEmpty(r, token)
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return fmt.Errorf("the cluster is unavailable: %w", err)
	}
	if err := CheckToken(g.cfg.Store.View(), token, g.cfg.Cluster.Now()); err != nil {
		return refuse(http.StatusUnauthorized, "%v", err)
	}
	return nil
}

// only refuses callers without a certificate of the role.
func (g *Gate) only(role pki.Role) func(*http.Request) error {
	return func(r *http.Request) error {
		_, err := g.caller(r, role)
		return err
	}
}

// joinResponse gives a server the whole CA too, unless that is plain.
type joinResponse struct {
	wire.JoinResponse
	Trust string `json:"trust,omitempty"`
}

// join is the first step of a server, and the only one of an agent. The token has been
// checked.
func (g *Gate) join(r *http.Request, body []byte) (any, error) {
	token, err := bearer(r)
	if err != nil {
		return nil, err
	}
	var req wire.JoinRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, refuse(http.StatusBadRequest, "malformed join request: %v", err)
	}
	if string(token.Role) != req.Role {
		return nil, refuse(http.StatusForbidden, "%v: a %s token does not let a machine join as %q", pki.ErrTokenRole, token.Role, req.Role)
	}
	csr, err := pki.ParseCSR([]byte(req.CSR))
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "%v", err)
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
			return nil, refuse(http.StatusBadRequest, "%v", err)
		}
		if err := g.ask(r.Context(), pathClaim, nodeClaim{Node: req.Name, KeyHash: hash}); err != nil {
			return nil, err
		}
	}
	cert, err := ca.IssueCSR([]byte(req.CSR), issue, g.cfg.Cluster.Now())
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "%v", err)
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
	return res, nil
}

func bearer(r *http.Request) (pki.Token, error) {
	text, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		return pki.Token{}, refuse(http.StatusUnauthorized, "a join needs a token")
	}
	token, err := pki.ParseToken(text)
	if err != nil {
		return token, refuse(http.StatusUnauthorized, "%v", err)
	}
	return token, nil
}

// admitServer refuses a server that cannot become a member, before it gets the CA's
// key.
func (g *Gate) admitServer(req wire.JoinRequest) error {
	if !consensus.IsServerID(req.ID, req.Name) {
		return refuse(http.StatusBadRequest, "server ID %q must be the name %q, a dash and eight hexadecimal digits", req.ID, req.Name)
	}
	if _, _, err := net.SplitHostPort(req.Address); err != nil {
		return refuse(http.StatusBadRequest, "server address %q: %v", req.Address, err)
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
			return refuse(http.StatusConflict, "the server name %q is in use by %s at %s: choose another --name, or remove that server first if it is permanently lost: sheepctl cluster remove %s --server-only", s.Name, m.ID, m.Address, m.ID)
		case m.Address == s.Address && g.isMember(s.ID):
			// This server has moved, and the other one may have moved, too. The leader
			// checks that.
		case m.Address == s.Address:
			return refuse(http.StatusConflict, "the address %s is in use by server %s: choose another --advertise, or remove that server first if it is permanently lost: sheepctl cluster remove %s --server-only", s.Address, m.ID, m.ID)
		}
	}
	return nil
}

// member is the second step of a server.
func (g *Gate) member(r *http.Request, body []byte) (any, error) {
	id, err := g.caller(r, pki.RoleServer)
	if err != nil {
		return nil, err
	}
	var s wire.Server
	if err := json.Unmarshal(body, &s); err != nil {
		return nil, refuse(http.StatusBadRequest, "malformed member: %v", err)
	}
	if s.ID != id.Name || consensus.ServerName(s.ID) != s.Name {
		return nil, refuse(http.StatusForbidden, "the certificate belongs to server %q, not to %q (%q)", id.Name, s.ID, s.Name)
	}
	if _, _, err := net.SplitHostPort(s.Address); err != nil {
		return nil, refuse(http.StatusBadRequest, "server address %q: %v", s.Address, err)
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
	return wire.ServerList{Servers: g.cfg.Cluster.Servers()}, nil
}

// mayRenew refuses callers without an agent's certificate. Its dates do not count: the handshake
// has proved the key, and renew checks that the machine is still a member.
func (g *Gate) mayRenew(r *http.Request) error {
	_, err := callerOf(g.undated, r, pki.RoleAgent)
	return err
}

// renew gives an agent a new certificate for the key that it has.
func (g *Gate) renew(r *http.Request, body []byte) (any, error) {
	id, err := callerOf(g.undated, r, pki.RoleAgent)
	if err != nil {
		return nil, err
	}
	var req wire.RenewRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, refuse(http.StatusBadRequest, "malformed renewal: %v", err)
	}
	csr, err := pki.ParseCSR([]byte(req.CSR))
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "%v", err)
	}
	hash, err := pki.KeyHash(csr.PublicKey)
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "%v", err)
	}
	if hash != pki.CertKeyHash(r.TLS.PeerCertificates[0]) {
		return nil, refuse(http.StatusForbidden, "a renewal must use the same key; a new key requires a join token")
	}
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return nil, fmt.Errorf("the cluster is unavailable: %w", err)
	}
	view := g.cfg.Store.View()
	if err := CheckNodeKey(view, id.Name, hash); err != nil {
		return nil, refuse(http.StatusForbidden, "%v", err)
	}
	ca := g.cfg.CA.Snapshot()
	if view.Get(nodeReservation(id.Name)) == nil && !ca.Signed(r.TLS.PeerCertificates[0]) {
		return nil, refuse(http.StatusForbidden, "the cluster has no record of the key of node %q: this machine needs a join token", id.Name)
	}
	// Earlier releases did not revoke the key of a deleted Node.
	if view.Get(fsm.Key{Resource: "nodes", Name: id.Name}) == nil {
		if _, holder, err := readHolder(view, id.Name); err != nil || g.cfg.Cluster.Now().Sub(holder.Time).Abs() >= claimGrace {
			return nil, refuse(http.StatusForbidden, "there is no Node %q: this machine needs a join token", id.Name)
		}
	}
	cert, err := ca.IssueCSR([]byte(req.CSR), pki.Request{Role: pki.RoleAgent, Name: id.Name, TTL: g.cfg.CertificateTTL}, g.cfg.Cluster.Now())
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "%v", err)
	}
	return wire.RenewResponse{Certificate: string(cert), CA: string(ca.CertPEM()), Servers: g.cfg.Cluster.Servers()}, nil
}

// caller is who the connection's certificate stands for.
func (g *Gate) caller(r *http.Request, role pki.Role) (pki.Identity, error) {
	return callerOf(g.verifier, r, role)
}

func callerOf(verifier *pki.Verifier, r *http.Request, role pki.Role) (pki.Identity, error) {
	if r.TLS == nil {
		return pki.Identity{}, refuse(http.StatusUnauthorized, "%v", pki.ErrNoCertificate)
	}
	id, err := verifier.Verify(r.TLS.PeerCertificates, role)
	switch {
	case errors.Is(err, pki.ErrWrongRole):
		return id, refuse(http.StatusForbidden, "%v", err)
	case err != nil:
		return id, refuse(http.StatusUnauthorized, "%v", err)
	}
	return id, nil
}
