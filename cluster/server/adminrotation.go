package server

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/fsm"
)

// renewalTimeout limits the wait for this server's admin.kubeconfig, and renewalPoll paces it.
const renewalTimeout, renewalPoll = 15 * time.Second, 20 * time.Millisecond

// adminRotation knows the current generation of administrator certificates. After a rotation it closes the connections
// of the revoked ones, and replaces this server's own. Only upkeep may call follow, and only one goroutine may call notice.
type adminRotation struct {
	cfg    *Config
	home   *join.Home
	store  *fsm.Store
	node   *consensus.Node
	port   *port.Port
	logger hclog.Logger

	saved   atomic.Pointer[string] // the generation of the certificate in the data directory
	rotated chan struct{}          // wakes upkeep

	// What notice has seen last.
	seen   string
	seenCA *fsm.Object
}

func newAdminRotation(srv *instance) *adminRotation {
	a := &adminRotation{
		cfg: &srv.cfg, home: srv.home, store: srv.store, node: srv.node, port: srv.port, logger: srv.logger,
		rotated: make(chan struct{}, 1),
	}
	a.saved.Store(new(srv.home.AdminGeneration()))
	return a
}

// generation is the current generation as far as this server knows. After a restart, its state
// may be that of an old snapshot until there is a leader. Its own certificate has kept the generation.
func (a *adminRotation) generation() string {
	if saved := *a.saved.Load(); saved != "" && a.node.Ready() != nil {
		return saved
	}
	return join.AdminGeneration(a.store.View())
}

func (a *adminRotation) isRevoked(cert *x509.Certificate) bool {
	return !pki.AdminCredentialOf(cert).ValidIn(a.generation())
}

// check catches up with the leader before a refusal, and before a request that manages the
// cluster. If it cannot, it goes by what this server knows, and also returns the reason.
func (a *adminRotation) check(r *http.Request, credential pki.AdminCredential) (valid bool, _ error) {
	if credential.ValidIn(a.generation()) && !managesCluster(r.URL.Path) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), catchUpTimeout)
	defer cancel()
	if err := a.node.ReadIndex(ctx); err != nil {
		return credential.ValidIn(a.generation()), err
	}
	return credential.ValidIn(join.AdminGeneration(a.store.View())), nil
}

// managesCluster reports whether a path is about members, keys or backups. It leaves out those of
// Shepherd's own paths that must respond at once without a leader.
func managesCluster(path string) bool {
	return strings.HasPrefix(path, wire.PathPrefix) && !routes.For(path).Leaderless
}

// notice closes connections and wakes upkeep, if the state has a new generation or a new record of the CA.
func (a *adminRotation) notice() {
	view := a.store.View()
	generation, ca := join.AdminGeneration(view), view.Get(join.CAKey)
	if generation == a.seen && ca == a.seenCA {
		return
	}
	a.seen, a.seenCA = generation, ca
	a.closeRevoked()
	select {
	case a.rotated <- struct{}{}:
	default:
	}
}

func (a *adminRotation) closeRevoked() {
	if n := a.port.CloseRevokedAdmins(); n > 0 {
		a.logger.Info("closed the connections of revoked administrator certificates", "connections", n)
	}
}

// follow brings admin.kubeconfig to the current generation.
func (a *adminRotation) follow(now time.Time) error {
	generation := a.generation()
	if generation == *a.saved.Load() {
		return nil
	}
	a.closeRevoked() // those that came before the state had caught up
	if err := a.home.ReplaceAdmin(generation, a.cfg.CertificateTTL, now); err != nil {
		return err
	}
	if err := a.home.WriteKubeconfig(a.cfg.Advertise, a.cfg.sharedAddress(), a.node.Servers()); err != nil {
		return err
	}
	a.saved.Store(&generation)
	a.logger.Info("the administrator credentials were rotated; " + join.KubeconfigFile + " has a new key")
	return nil
}

// serve responds once this server has followed every rotation so far.
func (a *adminRotation) serve(r *http.Request) (struct{}, error) {
	ctx, cancel := context.WithTimeout(r.Context(), renewalTimeout)
	defer cancel()
	if err := a.node.ReadIndex(ctx); err != nil {
		return struct{}{}, err
	}
	for *a.saved.Load() != join.AdminGeneration(a.store.View()) {
		if !backoff.Sleep(ctx, renewalPoll) {
			return struct{}{}, fmt.Errorf("it has not renewed its %s; its log says why", join.KubeconfigFile)
		}
	}
	return struct{}{}, nil
}
