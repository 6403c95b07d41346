package apiserver

import (
	"context"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
)

// As in Kubernetes, an open request outlives its token's expiry, because an ID token may last only a minute. Unlike
// there, it ends when the token is revoked, or its user loses the permission. Certificates are not checked again.

// defaultRecheckInterval is how often the token and the permission of an open request are checked.
const defaultRecheckInterval = 30 * time.Second

// whileOpen returns the context of a long-running request. It also ends when the server closes, or the
// request's access has been revoked.
func (s *Server) whileOpen(r *http.Request, info request.Info) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(r.Context())
	go func() {
		defer cancel()
		recheck := time.NewTicker(s.recheckInterval)
		defer recheck.Stop()
		for {
			select {
			case <-s.closed:
				return
			case <-ctx.Done():
				return
			case <-recheck.C:
			}
			if s.isRevoked(r) || s.hasLostPermission(r, info) {
				return
			}
		}
	}()
	return ctx, cancel
}

// isRevoked reports whether the token of an open request has lost its account, its pod, its grant or its key, or may
// no longer impersonate the request's user.
func (s *Server) isRevoked(r *http.Request) bool {
	id := authn.FromContext(r.Context())
	if !id.UsesToken() {
		return false
	}
	if sender := id.Impersonator(); sender != nil {
		user := Identity{User: id.User} // its groups now include implied ones, which need no permission
		if s.authz.AuthorizeImpersonation(s.cfg.Store.View(), *sender, user) != nil {
			return true
		}
	}
	text := authn.BearerToken(r.Header)
	if s.provider != nil {
		if ours, err := s.provider.CheckRevocation(r.Context(), text); ours {
			return err != nil
		}
	}
	return s.cfg.Tokens.CheckRevocation(r.Context(), text) != nil
}

// hasLostPermission is for tokens. Their holder may be gone from the provider, so only a role binding can end the access.
func (s *Server) hasLostPermission(r *http.Request, info request.Info) bool {
	id := authn.FromContext(r.Context())
	return id.UsesToken() && s.authz.Authorize(s.cfg.Store.View(), id, info) != nil
}
