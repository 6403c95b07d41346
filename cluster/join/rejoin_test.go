package join

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestRevokedAgentNeedsATokenAndANewKey(t *testing.T) {
	d, dir := newDoor(t), t.TempDir()
	home, err := OpenAgentHome(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer home.Close()
	front, mux := openPort(d.Authority), routes.NewMux(d.solo.gate.Guards())
	d.solo.gate.Register(mux)
	go http.Serve(front.API(), mux) // ends with the port
	j, token := &Client{Servers: []string{front.Addr().String()}}, d.token(pki.RoleAgent)
	if err := errors.Join(home.Join(t.Context(), j, token, "w1", "v1"), home.CheckKey(t.Context(), j)); err != nil {
		t.Fatal(err)
	}
	d.createNode("w1")
	cmd, err := RevokeDeletedNodes(d.solo.store.View(), fsm.Command{Term: 1, Ops: []fsm.Op{{Verb: fsm.Delete, Key: fsm.Key{Resource: "nodes", Name: "w1"}, UID: nodeW1}}})
	if err != nil {
		t.Fatal(err)
	}
	if res, err := d.solo.Propose(t.Context(), cmd); err != nil || res.Code != fsm.OK {
		t.Fatal(res, err)
	}
	old := home.Source
	if err := home.CheckKey(t.Context(), j); !errors.Is(err, ErrRevoked) {
		t.Errorf("check after the deletion: %v", err)
	}
	if _, _, err := d.join(token, old, agentRequest("w1")); !errors.Is(err, ErrRefused) {
		t.Errorf("join with the revoked key: %v", err)
	}
	if err := home.Rejoin(t.Context(), j, pki.NewToken(pki.RoleAgent, d.CA), "v1"); !errors.Is(err, ErrRefused) || home.Source != old {
		t.Errorf("join with an unknown token: %v", err)
	}
	d.createNode("w1") // as from a manifest: it brings no credentials back, and blocks no join
	if err := d.renew(old); !errors.Is(err, ErrRefused) {
		t.Errorf("renewal of the revoked key: %v", err)
	}
	if err := errors.Join(home.Join(t.Context(), j, token, "w1", "v1"), home.CheckKey(t.Context(), j)); err != nil {
		t.Fatal(err)
	}
	if err := CheckNodeKey(d.solo.store.View(), "w1", pki.CertKeyHash(old.Leaf())); !errors.Is(err, ErrRevoked) {
		t.Errorf("the old key after the join: %v", err)
	}

	// A crash between the replacement of the key and that of the certificate.
	cert, _, err := old.PEM()
	if err != nil {
		t.Fatal(err)
	}
	current, want := filepath.Join(dir, agentKey+".crt"), home.Source.Leaf()
	if err := errors.Join(os.Rename(current, filepath.Join(dir, nextKey+".crt")), pki.WriteFile(current, cert), home.read()); err != nil || !home.Source.Leaf().Equal(want) {
		t.Errorf("after a crash: %v", err)
	}
}
