package join

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/net/http2"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/pki/pkitest"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/fsm"
)

// solo is a cluster of one that always leads: it applies to a real store.
type solo struct {
	store *fsm.Store
	gate  *Gate

	mu      sync.Mutex
	index   uint64
	servers []wire.Server
	now     time.Time
}

func (s *solo) Leadership() (uint64, bool)      { return 1, true }
func (s *solo) ReadIndex(context.Context) error { return nil }

func (s *solo) Now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (s *solo) advance(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = s.now.Add(d)
}

func (s *solo) Servers() []wire.Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]wire.Server{}, s.servers...)
}

func (s *solo) AddServer(_ context.Context, id, address string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range s.servers {
		if other.Address == address && other.ID != id {
			return consensus.ErrAddressTaken
		}
	}
	for i := range s.servers {
		if s.servers[i].ID == id {
			s.servers[i].Address = address
			return nil
		}
	}
	s.servers = append(s.servers, wire.Server{ID: id, Name: consensus.ServerName(id), Address: address})
	return nil
}

func (s *solo) RemoveServer(context.Context, string) (bool, error) {
	return false, consensus.ErrLosesQuorum
}
func (s *solo) PromoteServer(context.Context, string) (bool, error) {
	return false, consensus.ErrNotCaughtUp
}

func (s *solo) Propose(_ context.Context, c fsm.Command) (fsm.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index++
	c.Time = s.now.UnixNano()
	switch out := s.store.Apply(&raft.Log{Index: s.index, Term: 1, Data: fsm.EncodeEntry([]fsm.Command{c})}).(type) {
	case []fsm.Result:
		return out[0], nil
	default:
		return fsm.Result{}, fmt.Errorf("apply gave %v", out)
	}
}

func (s *solo) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	if !s.gate.Handles(req) {
		return nil, errors.New("not for the gate")
	}
	return s.gate.HandleForwarded(ctx, req), nil
}

// door is one server's gate behind its port.
type door struct {
	*pkitest.Authority
	solo    *solo
	address string
	dataDir string
}

func newDoor(t *testing.T) *door {
	t.Helper()
	return newDoorOn(t, listenOnLoopback(t))
}

func newDoorOn(t *testing.T, l net.Listener) *door {
	t.Helper()
	d := &door{Authority: pkitest.New(t), dataDir: t.TempDir()}
	d.solo = &solo{store: fsm.New(fsm.DefaultConfig()), now: time.Now()}
	d.Now = d.solo.Now
	front := openPortOn(d.Authority, l)
	d.address = front.Addr().String()
	d.solo.servers = []wire.Server{{ID: "a-00000001", Name: "a", Address: d.address}}
	gate, err := NewGate(GateConfig{CA: d.CA, Store: d.solo.store, Cluster: d.solo, Name: "a", DataDir: d.dataDir, TokenTTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	d.solo.gate = gate
	mux := routes.NewMux(gate.Guards())
	gate.Register(mux)
	srv := &http.Server{Handler: mux}
	port.TendClients(srv, time.Now, func(*http.Request) (string, bool) { return "", false })
	if err := port.ServeHTTP2(srv, &http2.Server{}); err != nil {
		t.Fatal(err)
	}
	go srv.Serve(front.API()) // ends with the port
	t.Cleanup(func() { srv.Close() })
	if err := gate.EnsureTokens(t.Context()); err != nil {
		t.Fatal(err)
	}
	return d
}

// openPort opens the port of server a-00000001. It ends with the test.
func openPort(a *pkitest.Authority) *port.Port {
	a.T.Helper()
	return openPortOn(a, listenOnLoopback(a.T))
}

func listenOnLoopback(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func openPortOn(a *pkitest.Authority, l net.Listener) *port.Port {
	a.T.Helper()
	cfg := port.DefaultConfig()
	cfg.Listener, cfg.Source, cfg.Verifier = l, a.Server("a-00000001"), a.Verifier()
	p, err := port.New(cfg)
	if err != nil {
		a.T.Fatal(err)
	}
	a.T.Cleanup(func() {
		if err := p.Close(); err != nil {
			a.T.Errorf("close the port: %v", err)
		}
	})
	return p
}

func (d *door) token(role pki.Role) pki.Token {
	d.T.Helper()
	text, err := os.ReadFile(TokenPath(d.dataDir, role))
	if err != nil {
		d.T.Fatal(err)
	}
	token, err := pki.ParseToken(string(text))
	if err != nil {
		d.T.Fatal(err)
	}
	return token
}

func (d *door) newSource(name string) *pki.Source {
	d.T.Helper()
	s, err := pki.OpenSource(d.T.TempDir(), name)
	if err != nil {
		d.T.Fatal(err)
	}
	return s
}

func (d *door) join(token pki.Token, s *pki.Source, req wire.JoinRequest) (*wire.JoinResponse, *pki.CA, error) {
	d.T.Helper()
	csr, err := pki.NewCSR(s.Key(), nil)
	if err != nil {
		d.T.Fatal(err)
	}
	if req.CSR == "" {
		req.CSR = string(csr)
	}
	ctx, cancel := context.WithTimeout(d.T.Context(), time.Minute)
	defer cancel()
	j := Client{Servers: []string{d.address}, Retry: 10 * time.Millisecond}
	return j.Join(ctx, token, req)
}

func agentRequest(name string) wire.JoinRequest { return wire.JoinRequest{Role: "agent", Name: name} }

func serverRequest(name, id, address string) wire.JoinRequest {
	return wire.JoinRequest{Role: "server", Name: name, ID: id, Address: address}
}

func TestAgentJoins(t *testing.T) {
	d := newDoor(t)
	s := d.newSource("agent")
	res, ca, err := d.join(d.token(pki.RoleAgent), s, agentRequest("w1"))
	if err != nil {
		t.Fatal(err)
	}
	if res.CAKey != "" || ca.CanIssue() {
		t.Error("an agent got the CA's key")
	}
	if err := s.Install([]byte(res.Certificate)); err != nil {
		t.Fatal(err)
	}
	id, err := pki.NewVerifier(ca, time.Now).Verify(nil, pki.RoleAgent)
	if !errors.Is(err, pki.ErrNoCertificate) {
		t.Fatalf("%v %v", id, err)
	}
	if id, err = pki.FromCertificate(s.Leaf()); err != nil || id.Name != "w1" || id.Role != pki.RoleAgent {
		t.Fatalf("%v %v", id, err)
	}
	if len(res.Servers) != 1 || res.Servers[0].Address != d.address {
		t.Errorf("servers %v", res.Servers)
	}

	// The same machine may come again; another one may not, until the Node is gone.
	if _, _, err := d.join(d.token(pki.RoleAgent), s, agentRequest("w1")); err != nil {
		t.Errorf("the same machine again: %v", err)
	}
	d.createNode("w1")
	d.solo.advance(claimGrace + time.Second)
	other := d.newSource("agent")
	if _, _, err := d.join(d.token(pki.RoleAgent), other, agentRequest("w1")); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "in use by another machine") {
		t.Fatalf("another machine with a used name: %v", err)
	}
	d.deleteNode("w1")
	if _, _, err := d.join(d.token(pki.RoleAgent), other, agentRequest("w1")); err != nil {
		t.Fatalf("another machine after the Node was deleted: %v", err)
	}
	if err := CheckNodeKey(d.solo.store.View(), "w1", pki.CertKeyHash(s.Leaf())); !errors.Is(err, ErrNodeName) {
		t.Errorf("the first machine's certificate is still good: %v", err)
	}
	if err := d.renew(s); !errors.Is(err, ErrRefused) {
		t.Errorf("the first machine's certificate was renewed: %v", err)
	}
}

var nodeW1 = "uid-of-node"

func (d *door) createNode(name string) { d.change(fsm.Create, name) }
func (d *door) deleteNode(name string) { d.change(fsm.Delete, name) }

func (d *door) change(verb fsm.Verb, name string) {
	d.T.Helper()
	op := fsm.Op{Verb: verb, Key: fsm.Key{Resource: "nodes", Name: name}, UID: nodeW1}
	if verb == fsm.Create {
		op.Data = []byte("node")
	}
	res, err := d.solo.Propose(d.T.Context(), fsm.Command{Term: 1, Ops: []fsm.Op{op}})
	if err != nil || res.Code != fsm.OK {
		d.T.Fatalf("%v node: %v %v", verb, res, err)
	}
}

func (d *door) renew(s *pki.Source) error {
	j := Client{Servers: []string{d.address}}
	return j.Renew(d.T.Context(), d.Verifier(), s)
}

func TestNodeNameIsHeldBeforeTheNodeExists(t *testing.T) {
	d := newDoor(t)
	if _, _, err := d.join(d.token(pki.RoleAgent), d.newSource("one"), agentRequest("w1")); err != nil {
		t.Fatal(err)
	}
	two := d.newSource("two")
	if _, _, err := d.join(d.token(pki.RoleAgent), two, agentRequest("w1")); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "a moment ago") {
		t.Fatalf("a race for one name: %v", err)
	}
	d.solo.advance(claimGrace + time.Second)
	if _, _, err := d.join(d.token(pki.RoleAgent), two, agentRequest("w1")); err != nil {
		t.Fatalf("after the grace: %v", err)
	}
}

func TestAgentRenews(t *testing.T) {
	d := newDoor(t)
	s := d.newSource("agent")
	res, _, err := d.join(d.token(pki.RoleAgent), s, agentRequest("w1"))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Install([]byte(res.Certificate)); err != nil {
		t.Fatal(err)
	}
	d.createNode("w1")
	before := s.Leaf()
	d.solo.advance(pki.DefaultTTL/2 + time.Hour)
	if err := d.renew(s); err != nil {
		t.Fatal(err)
	}
	if !s.Leaf().NotAfter.After(before.NotAfter) {
		t.Error("the certificate does not live longer")
	}
}

func TestServerJoins(t *testing.T) {
	d := newDoor(t)
	s := d.newSource("server")
	res, ca, err := d.join(d.token(pki.RoleServer), s, serverRequest("b", "b-0000000b", "127.0.0.1:7"))
	if err != nil {
		t.Fatal(err)
	}
	if !ca.CanIssue() || ca.ClusterID() != d.CA.ClusterID() {
		t.Fatal("a server must be able to issue")
	}
	if err := s.Install([]byte(res.Certificate)); err != nil {
		t.Fatal(err)
	}
	if len(d.solo.Servers()) != 1 {
		t.Fatal("a server became a member before its port was up")
	}
	enter := func(s *pki.Source, self wire.Server) error {
		j := Client{Servers: []string{d.address}}
		return j.Enter(t.Context(), d.Verifier(), s, self)
	}
	b := wire.Server{ID: "b-0000000b", Name: "b", Address: "127.0.0.1:7"}
	for range 2 { // a lost answer is asked for again
		if err := enter(s, b); err != nil {
			t.Fatal(err)
		}
	}
	if got := d.solo.Servers(); len(got) != 2 || got[1] != b {
		t.Fatalf("members %v", got)
	}
	moved := b
	moved.Address = "127.0.0.1:8"
	if err := enter(s, moved); err != nil {
		t.Fatal(err)
	}
	if got := d.solo.Servers(); len(got) != 2 || got[1] != moved {
		t.Fatalf("members after a move %v", got)
	}
	// To where another member was: it asks until that one has moved too.
	rounds := 0
	j := Client{Servers: []string{d.address}, Retry: time.Millisecond, Found: func() []string {
		if rounds++; rounds == 2 {
			if err := d.solo.AddServer(t.Context(), "a-00000001", "127.0.0.1:9"); err != nil {
				t.Error(err)
			}
		}
		return nil
	}}
	moved.Address = d.address
	if err := j.Enter(t.Context(), d.Verifier(), s, moved); err != nil || rounds != 2 {
		t.Errorf("a move to a used address, after %d rounds: %v", rounds, err)
	}
	if err := enter(s, wire.Server{ID: "a-00000001", Name: "a", Address: "127.0.0.1:9"}); !errors.Is(err, ErrRefused) {
		t.Errorf("a server entered under another's ID: %v", err)
	}
	agent := d.Source(pki.RoleAgent, "w1", 0, d.Now())
	if err := enter(agent, b); !errors.Is(err, ErrRefused) {
		t.Errorf("an agent entered as a server: %v", err)
	}
}

func TestJoinRefuses(t *testing.T) {
	d, foreign := newDoor(t), newDoor(t)
	server, agent := d.token(pki.RoleServer), d.token(pki.RoleAgent)
	wrong, err := pki.ParseToken(strings.Join(append(strings.Split(agent.Reveal(), ".")[:4], strings.Split(server.Reveal(), ".")[4]), "."))
	if err != nil {
		t.Fatal(err)
	}
	unknown := pki.NewToken(pki.RoleAgent, d.CA)
	for _, tc := range []struct {
		name  string
		token pki.Token
		req   wire.JoinRequest
		want  string
	}{
		{"wrong secret", wrong, agentRequest("w1"), "not valid"},
		{"unknown token", unknown, agentRequest("w1"), "not valid"},
		{"agent token for a server", agent, serverRequest("b", "b-0000000b", "127.0.0.1:7"), "does not let"},
		{"server token for an agent", server, agentRequest("w1"), "does not let"},
		{"used server name", server, serverRequest("a", "a-0000000b", "127.0.0.1:7"), `"a" is in use`},
		{"used address", server, serverRequest("b", "b-0000000b", d.address), "address"},
		{"ID of another name", server, serverRequest("b", "a-0000000b", "127.0.0.1:7"), "server ID"},
		{"no port", server, serverRequest("b", "b-0000000b", "127.0.0.1"), "server address"},
		{"hostile node name", agent, agentRequest("w1/../../server/a"), "node name"},
		{"empty node name", agent, agentRequest(""), "node name"},
		{"no CSR", agent, wire.JoinRequest{Role: "agent", Name: "w1", CSR: "x"}, "signing request"},
		{"oversized", agent, wire.JoinRequest{Role: "agent", Name: "w1", CSR: strings.Repeat("x", maxJoinBody)}, "larger"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			before := d.solo.store.View().Revision()
			_, _, err := d.join(tc.token, d.newSource("x"), tc.req)
			if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
			if err != nil && strings.Contains(err.Error(), tc.token.Reveal()) {
				t.Error("the error shows the token")
			}
			if after := d.solo.store.View().Revision(); after != before {
				t.Errorf("something changed: revision %d, then %d", before, after)
			}
		})
	}
	t.Run("foreign token", func(t *testing.T) {
		if _, _, err := d.join(foreign.token(pki.RoleAgent), d.newSource("x"), agentRequest("w1")); !errors.Is(err, pki.ErrPin) {
			t.Errorf("got %v", err)
		}
	})
	t.Run("expired token", func(t *testing.T) {
		d.solo.advance(2 * time.Hour)
		if _, _, err := d.join(agent, d.newSource("x"), agentRequest("w1")); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "expired") {
			t.Errorf("got %v", err)
		}
	})
}

// TestSecretStaysWithTheJoiner puts a server of another cluster where the
// joiner expects its own: the request must not arrive there.
func TestSecretStaysWithTheJoiner(t *testing.T) {
	c, mine := pkitest.New(t), pkitest.New(t)
	port := openPort(c)
	heard := make(chan string, 1)
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		heard <- r.Header.Get("Authorization")
	})}
	go srv.Serve(port.API()) // ends with the port
	defer srv.Close()
	token := pki.NewToken(pki.RoleServer, mine.CA)
	j := Client{Servers: []string{port.Addr().String()}}
	if _, _, err := j.Join(t.Context(), token, agentRequest("w1")); !errors.Is(err, pki.ErrPin) {
		t.Errorf("got %v", err)
	}
	select {
	case got := <-heard:
		t.Errorf("a stranger heard %q", got)
	default:
	}
}

func TestTokensRotate(t *testing.T) {
	d := newDoor(t)
	first := d.token(pki.RoleAgent)
	ensure := func() {
		t.Helper()
		if err := d.solo.gate.EnsureTokens(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	ensure()
	if d.token(pki.RoleAgent) != first {
		t.Error("a good token was replaced")
	}
	d.solo.advance(31 * time.Minute)
	ensure()
	second := d.token(pki.RoleAgent)
	if second == first {
		t.Error("a token past half of its life was kept")
	}
	for _, token := range []pki.Token{first, second} {
		if err := CheckToken(d.solo.store.View(), token, d.Now()); err != nil {
			t.Errorf("%s in the overlap: %v", token, err)
		}
	}
	d.solo.advance(tokenGrace + 2*time.Hour)
	ensure()
	if err := CheckToken(d.solo.store.View(), first, d.Now()); !errors.Is(err, pki.ErrTokenUnknown) {
		t.Errorf("an old record was kept: %v", err)
	}
	if err := os.WriteFile(TokenPath(d.dataDir, pki.RoleAgent), []byte("shp1.agent"), 0o600); err != nil {
		t.Fatal(err)
	}
	ensure()
	if err := CheckToken(d.solo.store.View(), d.token(pki.RoleAgent), d.Now()); err != nil {
		t.Errorf("after a damaged file: %v", err)
	}
}

// TestUnwritableTokenFile: while it lasts, the cluster keeps no more records.
func TestUnwritableTokenFile(t *testing.T) {
	d := newDoor(t)
	records := func() (n int) {
		for range d.solo.store.View().List(pki.TokenResource, "") {
			n++
		}
		return n
	}
	for inTheWay, most := range map[string]int{"token": 0, "token/server/x": 1} {
		cfg, before := d.solo.gate.cfg, records()
		cfg.DataDir = t.TempDir()
		if err := pki.WriteFile(filepath.Join(cfg.DataDir, inTheWay), nil); err != nil {
			t.Fatal(err)
		}
		gate, err := NewGate(cfg)
		if err != nil {
			t.Fatal(err)
		}
		for range 5 {
			if err := gate.EnsureTokens(t.Context()); err == nil {
				t.Fatal("it was written")
			}
		}
		if n := records() - before; n > most {
			t.Errorf("with a file %s, %d more records are kept, want %d", inTheWay, n, most)
		}
	}
}

// TestTokensAreRevoked: those of the role that there are at the time, and no
// later ones when the leader is asked again.
func TestTokensAreRevoked(t *testing.T) {
	d := newDoor(t)
	agent, server := d.token(pki.RoleAgent), d.token(pki.RoleServer)
	revocation := tokenRevocation{Roles: []pki.Role{pki.RoleAgent}, Revision: d.solo.store.View().Revision()}
	for range 2 {
		if err := d.solo.gate.ask(t.Context(), pathRevoke, revocation); err != nil {
			t.Fatal(err)
		}
		if d.token(pki.RoleAgent) == agent && d.solo.gate.TokensGood() {
			t.Error("a revoked token is kept")
		}
		if err := d.solo.gate.EnsureTokens(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	check := func(token pki.Token) error { return CheckToken(d.solo.store.View(), token, d.Now()) }
	if err := check(agent); !errors.Is(err, pki.ErrTokenUnknown) {
		t.Errorf("the old one: %v", err)
	}
	if err := errors.Join(check(d.token(pki.RoleAgent)), check(server)); err != nil || d.token(pki.RoleServer) != server {
		t.Errorf("the new one, and the other role's: %v", err)
	}
}

func TestGatePathsAreNotServed(t *testing.T) {
	d := newDoor(t)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: d.Verifier().ClientConfig(d.Server("b-0000000b"))}}
	defer client.CloseIdleConnections()
	for _, path := range []string{pathClaim, pathMember, pathTokens, pathRevoke} {
		res, err := client.Post("https://"+d.address+path, "application/json", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, res.Body)
		res.Body.Close()
		if res.StatusCode != http.StatusNotFound {
			t.Errorf("%s answers clients: %s", path, res.Status)
		}
	}
}

// TestJoinReplacesADamagedKey: an attempt that failed has left the key behind.
func TestJoinReplacesADamagedKey(t *testing.T) {
	d, dir := newDoor(t), t.TempDir()
	if err := pki.WriteFile(filepath.Join(dir, pkiDir, "server.key"), []byte("damaged")); err != nil {
		t.Fatal(err)
	}
	h, err := OpenHome(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	if err := h.Join(t.Context(), &Client{Servers: []string{d.address}}, d.token(pki.RoleServer), "b", "127.0.0.1:7", ""); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Verifier().Verify([]*x509.Certificate{h.Server.Leaf()}, pki.RoleServer); err != nil {
		t.Error(err)
	}
}

// TestBeginAgainAfterACut: a directory without a record holds nothing, whatever
// else a first start had written when the power or the space ran out, and whatever has damaged it since.
func TestBeginAgainAfterACut(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, damaged := range []string{"", "", "server.key", "server.crt", "admin.key", "ca.key"} {
		if damaged != "" {
			if err := os.WriteFile(filepath.Join(dir, pkiDir, damaged), []byte("damaged"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		h, err := OpenHome(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := h.Begin("a", "127.0.0.1:1", time.Now()); err != nil {
			t.Fatal(err)
		}
		if _, err := h.Renew(nil, time.Hour, time.Now()); err != nil {
			t.Fatal(err)
		}
		for _, s := range []*pki.Source{h.Server, h.Admin} {
			if _, err := pki.NewVerifier(h.CA, nil).Verify([]*x509.Certificate{s.Leaf()}); err != nil {
				t.Error(err)
			}
		}
		if err := errors.Join(os.Remove(filepath.Join(dir, serverFile)), h.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestKubeconfig(t *testing.T) {
	c := pkitest.New(t)
	a, b := wire.Server{ID: "a-00000001", Name: "a", Address: "10.0.0.1:9876"}, wire.Server{ID: "b-00000002", Name: "b", Address: "10.0.0.2:9876"}
	text, err := Kubeconfig(c.CA, b, []wire.Server{a, b}, []byte("CERT"), []byte("KEY"))
	if err != nil {
		t.Fatal(err)
	}
	asJSON, err := yaml.YAMLToJSON(text)
	if err != nil {
		t.Fatal(err)
	}
	var k kubeconfig
	if err := json.Unmarshal(asJSON, &k); err != nil {
		t.Fatal(err)
	}
	if k.CurrentContext != "b" || len(k.Contexts) != 2 || len(k.Clusters) != 2 || k.Clusters[1].Cluster.Server != "https://10.0.0.1:9876" {
		t.Errorf("%s", text)
	}
	if string(k.Users[0].User.Key) != "KEY" || string(k.Clusters[0].Cluster.CA) != string(c.CA.CertPEM()) {
		t.Errorf("credentials are not inline: %s", text)
	}
}

// Java's fabric8 takes a PRIVATE KEY for RSA.
func TestKubeconfigNamesTheTypeOfItsKey(t *testing.T) {
	key, errNew := pki.NewKey()
	stored, errEncode := pki.EncodeKey(key)
	text, errWrite := Kubeconfig(pkitest.New(t).CA, wire.Server{Name: "a"}, nil, []byte("CERT"), stored)
	var k kubeconfig
	if err := errors.Join(errNew, errEncode, errWrite, yaml.Unmarshal(text, &k)); err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(k.Users[0].User.Key)
	if got, err := x509.ParseECPrivateKey(block.Bytes); err != nil || block.Type != "EC PRIVATE KEY" || !got.Equal(key) {
		t.Errorf("the kubeconfig has another %s: %v", block.Type, err)
	}
}

// TestStrangerAtTheGate: who guesses a token is refused before the body has come, which
// it never does here, and has to shake hands again for the next guess.
func TestStrangerAtTheGate(t *testing.T) { synctest.Test(t, guessTokens) }

func guessTokens(t *testing.T) {
	network := simnet.New(1)
	d := newDoorOn(t, network.Listen("tls", "a:9876"))
	for _, http2 := range []bool{true, false} {
		var dials atomic.Int32
		transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: http2,
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				dials.Add(1)
				return network.Dial(ctx, "tls", "guest", address)
			}}
		defer transport.CloseIdleConnections()
		client := &http.Client{Transport: transport, Timeout: 20 * time.Second}
		guess := pki.NewToken(pki.RoleServer, d.CA)
		for i := range 3 {
			body, never := io.Pipe()
			defer never.Close()
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+d.address+wire.PathJoin, body)
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", "Bearer "+guess.Reveal())
			res, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, res.Body); err != nil || res.StatusCode != http.StatusUnauthorized {
				t.Errorf("guess %d: %s %v", i, res.Status, err)
			}
			res.Body.Close()
			time.Sleep(10 * time.Millisecond) // in HTTP/2, the GOAWAY may still be in the network
			if n := dials.Load(); n != int32(i+1) {
				t.Errorf("%d connections for %d guesses", n, i+1)
			}
		}
	}
	// HTTP/1.1 waits half a second before it closes a connection with an unread body.
	// The end of the bubble fails the test if a connection is left after that.
	time.Sleep(time.Second)
}
