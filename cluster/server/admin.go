package server

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// Revoked administrator certificates (see join.PathRotateAdmin).
//
// Invariant: a request that begins after a rotation has committed changes no object with a revoked
// certificate, and makes no linearizable read, even at a server that lags. Each request is checked on
// arrival against what this server knows. A read is checked again after its read index, and a write
// on the leader. What needs no leader gets only the first check, because an administrator must get
// in without a quorum.

const (
	// headerAdmin carries the generation and key of a forwarded write's certificate.
	headerAdmin = "Shepherd-Admin-Credential"
	// renewalTimeout limits the wait for this server's admin.kubeconfig, and renewalPoll paces it.
	renewalTimeout, renewalPoll = 15 * time.Second, 20 * time.Millisecond
)

type adminKey struct{}

// enforceRotations must be called before the HTTP server and upkeep start.
func (srv *instance) enforceRotations() {
	saved := srv.home.AdminGeneration()
	srv.savedGeneration.Store(&saved)
	srv.undated = pki.NewVerifier(srv.home.CA, nil)
	srv.rotated = make(chan struct{}, 1)
	srv.http.Handler = srv.refuseRevokedAdmins(srv.explainDates(srv.http.Handler))
	srv.port.SetRevokedAdmins(srv.adminRevoked)
	srv.port.SetInside(srv.isOfPodOrNode)
	srv.loops.Go(srv.watchRotations)
}

// adminGeneration is the current generation as far as this server knows. After a restart, its state
// may be that of an old snapshot until there is a leader. Its own certificate has kept the generation.
func (srv *instance) adminGeneration() string {
	if saved := *srv.savedGeneration.Load(); saved != "" && srv.node.Ready() != nil {
		return saved
	}
	return join.AdminGeneration(srv.store.View())
}

func (srv *instance) adminRevoked(cert *x509.Certificate) bool {
	return !pki.AdminCredentialOf(cert).ValidIn(srv.adminGeneration())
}

// refuseRevokedAdmins makes the check on arrival, for all routes.
func (srv *instance) refuseRevokedAdmins(next http.Handler) http.Handler {
	refuse, refuseFormer := srv.refusingAdmin(join.ErrAdminRevoked), srv.refusingAdmin(errReplacedCA)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		credential, isAdmin := srv.adminCredential(r)
		if !isAdmin && r.TLS != nil && srv.isFormerAdmin(r.TLS.PeerCertificates) && !srv.api.HasToken(r) {
			refuseFormer.ServeHTTP(w, r)
			return
		}
		if !isAdmin {
			next.ServeHTTP(w, r)
			return
		}
		switch valid, err := srv.checkAdmin(r, credential); {
		case valid:
			next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), adminKey{}, credential)))
		case err != nil: // no 401, so that the client tries another server
			unavailable(w, fmt.Errorf("this kubeconfig was revoked, or this server has missed a rotation: use its own %s: %w", join.KubeconfigFile, err))
		default:
			refuse.ServeHTTP(w, r)
		}
	})
}

func (srv *instance) refusingAdmin(reason error) http.Handler {
	return srv.audited(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		refusal := refusalFor(reason)
		maps.Copy(w.Header(), refusal.Header)
		w.Header().Set("Warning", fmt.Sprintf("299 - %q", reason)) // API discovery hides the body
		w.Header().Set("Connection", "close")
		w.WriteHeader(refusal.Status)
		_, _ = w.Write(refusal.Body) // if it fails, the client has gone
	}))
}

func adminRefusal() *wire.Response { return refusalFor(join.ErrAdminRevoked) }

func refusalFor(reason error) *wire.Response {
	return &wire.Response{
		Status: http.StatusUnauthorized,
		Header: http.Header{"Content-Type": {"application/json"}, wire.HeaderCause: {string(wire.CauseRevoked)}},
		Body:   wire.FailureStatus(http.StatusUnauthorized, "Unauthorized", reason.Error()),
	}
}

// adminCredential ignores the certificate's dates: a later handler may judge them by another time.
func (srv *instance) adminCredential(r *http.Request) (pki.AdminCredential, bool) {
	if r.TLS == nil {
		return pki.AdminCredential{}, false
	}
	id, err := srv.undated.Verify(r.TLS.PeerCertificates)
	if err != nil || id.Role != pki.RoleAdmin {
		return pki.AdminCredential{}, false
	}
	return pki.AdminCredentialOf(r.TLS.PeerCertificates[0]), true
}

// checkAdmin catches up with the leader before a refusal, and before a request that manages the
// cluster. If it cannot, it goes by what this server knows, and also returns the reason.
func (srv *instance) checkAdmin(r *http.Request, credential pki.AdminCredential) (valid bool, _ error) {
	if credential.ValidIn(srv.adminGeneration()) && !managesCluster(r.URL.Path) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), catchUpTimeout)
	defer cancel()
	if err := srv.node.ReadIndex(ctx); err != nil {
		return credential.ValidIn(srv.adminGeneration()), err
	}
	return credential.ValidIn(join.AdminGeneration(srv.store.View())), nil
}

// managesCluster reports whether a path is about members, keys or backups. It leaves out those of
// Shepherd's own paths that must respond at once without a leader.
func managesCluster(path string) bool {
	return strings.HasPrefix(path, wire.PathPrefix) && !routes.For(path).Leaderless
}

// confirmAdmin makes the check after a read index.
func (srv *instance) confirmAdmin(ctx context.Context) error {
	credential, isAdmin := ctx.Value(adminKey{}).(pki.AdminCredential)
	if isAdmin && !credential.ValidIn(join.AdminGeneration(srv.store.View())) {
		return join.ErrAdminRevoked
	}
	return nil
}

// withAdmin returns the write with what fromRevokedAdmin needs.
func withAdmin(ctx context.Context, req *wire.Request) *wire.Request {
	credential, isAdmin := ctx.Value(adminKey{}).(pki.AdminCredential)
	if !isAdmin {
		return req
	}
	marked := *req
	marked.Header = map[string][]string{headerAdmin: {credential.Generation, credential.Key}}
	maps.Copy(marked.Header, req.Header)
	return &marked
}

// fromRevokedAdmin makes the check on the leader.
func (srv *instance) fromRevokedAdmin(req *wire.Request) bool {
	values := req.Header[headerAdmin]
	if len(values) != 2 {
		return false
	}
	return !pki.AdminCredential{Generation: values[0], Key: values[1]}.ValidIn(join.AdminGeneration(srv.store.View()))
}

// watchRotations closes connections and wakes upkeep as rotations are applied, until the server stops.
func (srv *instance) watchRotations() {
	var seen string
	var seenCA *fsm.Object
	check := func() {
		view := srv.store.View()
		generation, ca := join.AdminGeneration(view), view.Get(join.CAKey)
		if generation == seen && ca == seenCA {
			return
		}
		seen, seenCA = generation, ca
		srv.closeRevokedAdmins()
		select {
		case srv.rotated <- struct{}{}:
		default:
		}
	}
	srv.followEvents(fsm.ReservationResource, check, func(fsm.Key) { check() })
}

func (srv *instance) closeRevokedAdmins() {
	if n := srv.port.CloseRevokedAdmins(); n > 0 {
		srv.logger.Info("closed the connections of revoked administrator certificates", "connections", n)
	}
}

// followRotation brings admin.kubeconfig to the current generation.
func (srv *instance) followRotation() error {
	generation := srv.adminGeneration()
	if generation == *srv.savedGeneration.Load() {
		return nil
	}
	srv.closeRevokedAdmins() // those that came before the state had caught up
	if err := srv.home.ReplaceAdmin(generation, srv.cfg.CertificateTTL, srv.now()); err != nil {
		return err
	}
	if err := srv.home.WriteKubeconfig(srv.cfg.Advertise, srv.cfg.sharedAddress(), srv.node.Servers()); err != nil {
		return err
	}
	srv.savedGeneration.Store(&generation)
	srv.logger.Info("the administrator credentials were rotated; " + join.KubeconfigFile + " has a new key")
	return nil
}

// serveRotation responds once this server has followed every rotation so far.
func (srv *instance) serveRotation(r *http.Request) (struct{}, error) {
	ctx, cancel := context.WithTimeout(r.Context(), renewalTimeout)
	defer cancel()
	if err := srv.node.ReadIndex(ctx); err != nil {
		return struct{}{}, err
	}
	for *srv.savedGeneration.Load() != join.AdminGeneration(srv.store.View()) {
		if !backoff.Sleep(ctx, renewalPoll) {
			return struct{}{}, fmt.Errorf("it has not renewed its %s; its log says why", join.KubeconfigFile)
		}
	}
	return struct{}{}, nil
}
