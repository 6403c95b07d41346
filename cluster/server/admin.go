package server

import (
	"context"
	"fmt"
	"maps"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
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

// headerAdmin carries the generation and key of a forwarded write's certificate.
const headerAdmin = "Shepherd-Admin-Credential"

type adminKey struct{}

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
		switch valid, err := srv.admin.check(r, credential); {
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

// confirmAdmin makes the check after a read index.
func confirmAdmin(ctx context.Context, view *fsm.View) error {
	credential, isAdmin := ctx.Value(adminKey{}).(pki.AdminCredential)
	if isAdmin && !credential.ValidIn(join.AdminGeneration(view)) {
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
func fromRevokedAdmin(req *wire.Request, view *fsm.View) bool {
	values := req.Header[headerAdmin]
	if len(values) != 2 {
		return false
	}
	return !pki.AdminCredential{Generation: values[0], Key: values[1]}.ValidIn(join.AdminGeneration(view))
}
