package server

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// A lagging server has let the request in. The later checks must stop it.
func TestRotationOvertakesARequest(t *testing.T) {
	srv := &instance{store: fsm.New(fsm.DefaultConfig())}
	srv.forwards.Store(&forwards{})
	srv.notSuperseded.Store(true)
	ctx := context.WithValue(t.Context(), adminKey{}, pki.AdminCredential{Key: "old"})
	sent := withAdmin(ctx, &wire.Request{Nonce: [16]byte{1}, Method: http.MethodPost, Path: "/api/v1/namespaces", Term: 1, Attempt: 1})
	write, err := wire.DecodeRequest(wire.EncodeRequest(sent))
	if err != nil {
		t.Fatal(err)
	}
	if err := confirmAdmin(ctx, srv.store.View()); err != nil || fromRevokedAdmin(write, srv.store.View()) {
		t.Fatalf("refused before the rotation: %v", err)
	}

	rotation := fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: fsm.ReservationResource, Name: "admin/generation"}, UID: "1", Data: []byte("new")}
	srv.store.Apply(&raft.Log{Index: 1, Term: 1, Data: fsm.EncodeEntry([]fsm.Command{{Term: 1, Ops: []fsm.Op{rotation}}})})
	if err := confirmAdmin(ctx, srv.store.View()); !errors.Is(err, join.ErrAdminRevoked) {
		t.Fatalf("a read: %v, want ErrAdminRevoked", err)
	}
	if got := srv.handleForwarded(t.Context(), write).Status; got != http.StatusUnauthorized {
		t.Errorf("a write: status %d, want 401", got)
	}
}

func TestRevocationHasACauseAndNamesBothCommands(t *testing.T) {
	const text = "this kubeconfig was revoked by `sheepctl cluster rotate-admin` or `rotate-ca`, or by restoring a backup: copy admin.kubeconfig"
	refusal := adminRefusal()
	if cause := http.Header(refusal.Header).Get(wire.HeaderCause); cause != string(wire.CauseRevoked) || !strings.Contains(string(refusal.Body), text) {
		t.Errorf("got the cause %q, and %s", cause, refusal.Body)
	}
}
