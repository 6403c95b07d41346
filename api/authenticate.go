package api

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/internal/authn"
	"github.com/shepherd-project/shepherd/api/token"
)

// authenticate says who sends a request: by its certificate, or else by its token. until
// is when the token ends, zero for a certificate. Who has neither is somebody only to ask
// how tokens are checked: others who do that have no account here, and the roles of
// system:unauthenticated say whether they may.
func (s *Server) authenticate(r *http.Request) (id Identity, until time.Time, known bool) {
	if id, known = s.cfg.Authenticate(r); known {
		return id, time.Time{}, true
	}
	if r.Header.Get("Authorization") == "" && isIssuerPath(strings.TrimSuffix(r.URL.Path, "/")) {
		return Identity{User: authn.UserAnonymous, Groups: []string{authn.GroupUnauthenticated}}, time.Time{}, true
	}
	return s.ByToken(r)
}

// ByToken says whose token a request has, and until when that is good.
func (s *Server) ByToken(r *http.Request) (id Identity, until time.Time, known bool) {
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") || text == "" {
		return Identity{}, time.Time{}, false
	}
	id, until, _, err := s.verifyToken(r.Context(), strings.TrimSpace(text), []string{token.Issuer})
	if err != nil {
		s.logger.Debug("token refused", "remote", r.RemoteAddr, "reason", err)
		return Identity{}, time.Time{}, false
	}
	return authn.FromToken(id), until, true
}

// isStillAuthenticated says whether the token of a request that takes long is good yet: its account
// or its pod may be gone. Certificates are good until their end.
func (s *Server) isStillAuthenticated(r *http.Request) bool {
	if !authn.UsesToken(authn.FromContext(r.Context())) {
		return true
	}
	_, _, known := s.ByToken(r)
	return known
}

// verifyToken says who a token stands for, until when, and for which audiences it is good.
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
	id = Identity{User: c.Subject.User(), UID: c.Subject.Account.UID, Groups: c.Subject.Groups(), Extra: c.Extra()}
	return id, c.Expires, c.Audiences, nil
}

// withCaller gives a request its sender's identity, and ends it, a watch as well, when the
// credential ends.
func (s *Server) withCaller(r *http.Request, id Identity, until time.Time) (_ *http.Request, end func()) {
	ctx, end := authn.NewContext(r.Context(), id), func() {}
	if !until.IsZero() {
		ctx, end = context.WithTimeout(ctx, until.Sub(s.now()))
	}
	return r.WithContext(ctx), end
}

// impersonate returns r as a request of whom its headers name, once the caller may act
// as that user, with each of the groups and what else they say. Nobody becomes the agent
// of a node this way: that takes its certificate.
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

// whileOpen is a context that also ends when the server closes.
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

// reauthenticateInterval is how often it is asked whether the sender of a long request is known yet.
const reauthenticateInterval = 30 * time.Second
