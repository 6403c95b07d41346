package apiserver

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/token"
)

var errNoCredentials = errors.New("the request has no credentials")

// authenticate identifies the sender by its certificate, or else by its token. until is the end
// of a grant, and zero for any other credential. A request without credentials is anonymous only on the issuer's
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

// ByToken authenticates a request by its bearer token, and returns the end of its grant, if it has one.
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

// verifyToken returns a token's identity, the end of its grant, and its valid audiences.
func (s *Server) verifyToken(ctx context.Context, text string, audiences []string) (id Identity, until time.Time, good []string, err error) {
	if s.provider != nil && slices.Contains(audiences, token.Issuer) {
		if user, ours, err := s.provider.Verify(ctx, text); err != nil {
			return Identity{}, time.Time{}, nil, err
		} else if ours {
			return Identity{User: user.Name, Groups: user.Groups}, time.Time{}, []string{token.Issuer}, nil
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
	if c.Subject.Grant != nil {
		until = c.Expires
	}
	return id, until, c.Audiences, nil
}

// withCaller puts the identity into a request's context, which ends when its grant expires.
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
	if !caller.IsAdmin() {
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
