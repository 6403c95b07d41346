package api

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/internal/authn"
	"github.com/shepherd-project/shepherd/api/token"
)

var errNoCredentials = errors.New("the request has no credentials")

// authenticate identifies the sender by its certificate, or else by its token. until is the token's
// expiry, and zero for a certificate. A request without credentials is anonymous only on the issuer's
// discovery paths, which external verifiers of tokens need; RBAC for system:unauthenticated then
// decides.
func (s *Server) authenticate(r *http.Request) (id Identity, until time.Time, refused error) {
	malformed := authn.NormalizeProtocols(r.Header)
	if id, known := s.cfg.Authenticate(r); known {
		s.metrics.requests.ObserveCertificate(r, s.now)
		return id, time.Time{}, nil
	}
	if malformed != nil {
		return Identity{}, time.Time{}, malformed
	}
	if r.Header.Get("Authorization") == "" && isIssuerPath(strings.TrimSuffix(r.URL.Path, "/")) {
		return Identity{User: authn.UserAnonymous, Groups: []string{authn.GroupUnauthenticated}}, time.Time{}, nil
	}
	return s.byToken(r)
}

// HasToken reports whether a request has a bearer token, in its header or in a WebSocket's subprotocol.
func (s *Server) HasToken(r *http.Request) bool { return authn.BearerToken(r.Header) != "" }

// ByToken authenticates a request by its bearer token, and returns the token's expiry.
func (s *Server) ByToken(r *http.Request) (id Identity, until time.Time, known bool) {
	id, until, err := s.byToken(r)
	return id, until, err == nil
}

func (s *Server) byToken(r *http.Request) (id Identity, until time.Time, refused error) {
	text := authn.BearerToken(r.Header)
	if text == "" {
		return Identity{}, time.Time{}, errNoCredentials
	}
	id, until, _, err := s.verifyToken(r.Context(), text, []string{token.Issuer})
	if err != nil {
		s.logger.Debug("token refused", "remote", r.RemoteAddr, "reason", err)
		return Identity{}, time.Time{}, err
	}
	return authn.FromToken(id), until, nil
}

// isStillAuthenticated verifies the token of a long-running request again, because its account or pod
// may be gone. Certificates are not checked again.
func (s *Server) isStillAuthenticated(r *http.Request) bool {
	if !authn.UsesToken(authn.FromContext(r.Context())) {
		return true
	}
	_, _, known := s.ByToken(r)
	return known
}

// verifyToken returns a token's identity, expiry and valid audiences.
func (s *Server) verifyToken(ctx context.Context, text string, audiences []string) (id Identity, until time.Time, good []string, err error) {
	if s.provider != nil && slices.Contains(audiences, token.Issuer) {
		if user, ours, err := s.provider.Verify(ctx, text); err != nil {
			return Identity{}, time.Time{}, nil, err
		} else if ours {
			return Identity{User: user.Name, Groups: user.Groups}, user.Expires, []string{token.Issuer}, nil
		}
	}
	if s.cfg.Tokens == nil {
		return Identity{}, time.Time{}, nil, errNoTokens
	}
	c, err := s.cfg.Tokens.Verify(ctx, text, audiences...)
	if err != nil {
		return Identity{}, time.Time{}, nil, err
	}
	id = Identity{User: c.Subject.User(), UID: c.Subject.UID(), Groups: c.Subject.Groups(), Extra: c.Extra()}
	return id, c.Expires, c.Audiences, nil
}

// withCaller puts the identity into a request's context, which ends when the credential expires.
func (s *Server) withCaller(r *http.Request, id Identity, until time.Time) (_ *http.Request, end func()) {
	ctx, end := authn.NewContext(r.Context(), id), func() {}
	if !until.IsZero() {
		ctx, end = context.WithTimeout(ctx, until.Sub(s.now()))
	}
	return r.WithContext(ctx), end
}

// impersonate authorizes the Impersonate-* headers, and returns r with the identity that they name.
// That is never an agent, which needs its certificate.
func (s *Server) impersonate(r *http.Request) (*http.Request, error) {
	caller := authn.FromContext(r.Context())
	as, header, err := authn.ParseImpersonation(caller, r.Header)
	if err != nil {
		return nil, err
	}
	if header == nil {
		return r, nil
	}
	if !authn.IsAdmin(caller) {
		if err := s.readIndex(r.Context()); err != nil {
			return nil, err
		}
		if err := s.authz.AuthorizeImpersonation(s.cfg.Store.View(), caller, as); err != nil {
			return nil, err
		}
	}
	as.Groups = authn.ImpliedGroups(as)
	r = r.WithContext(authn.NewContext(r.Context(), as))
	r.Header = header
	return r, nil
}

// whileOpen returns the context of a long-running request. It also ends when the server closes or the
// token is revoked.
func (s *Server) whileOpen(r *http.Request) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(r.Context())
	go func() {
		defer cancel()
		look := time.NewTicker(reauthenticateInterval)
		defer look.Stop()
		for s.isStillAuthenticated(r) {
			select {
			case <-s.closed:
				return
			case <-ctx.Done():
				return
			case <-look.C:
			}
		}
	}()
	return ctx, cancel
}

// reauthenticateInterval is how often the token of a long-running request is verified again.
const reauthenticateInterval = 30 * time.Second
