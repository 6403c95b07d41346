package api

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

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
	if r.Header.Get("Authorization") == "" && isAboutIssuer(strings.TrimSuffix(r.URL.Path, "/")) {
		return Identity{User: userAnonymous, Groups: []string{groupUnauthenticated}}, time.Time{}, true
	}
	return s.ByToken(r)
}

// ByToken says whose token a request has, and until when that is good.
func (s *Server) ByToken(r *http.Request) (id Identity, until time.Time, known bool) {
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") || text == "" {
		return Identity{}, time.Time{}, false
	}
	id, until, _, err := s.readToken(r.Context(), strings.TrimSpace(text), []string{token.Issuer})
	if err != nil {
		s.logger.Debug("token refused", "remote", r.RemoteAddr, "reason", err)
		return Identity{}, time.Time{}, false
	}
	return fromToken(id), until, true
}

// isStillKnown says whether the token of a request that takes long is good yet: its account
// or its pod may be gone. Certificates are good until their end.
func (s *Server) isStillKnown(r *http.Request) bool {
	if !usesToken(identityFrom(r.Context())) {
		return true
	}
	_, _, known := s.ByToken(r)
	return known
}

// readToken says who a token stands for, until when, and for which audiences it is good.
func (s *Server) readToken(ctx context.Context, text string, audiences []string) (id Identity, until time.Time, good []string, err error) {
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

// asCaller gives a request its sender's identity, and ends it, a watch as well, when the
// credential ends.
func (s *Server) asCaller(r *http.Request, id Identity, until time.Time) (_ *http.Request, end func()) {
	ctx, end := withIdentity(r.Context(), id), func() {}
	if !until.IsZero() {
		ctx, end = context.WithTimeout(ctx, until.Sub(s.now()))
	}
	return r.WithContext(ctx), end
}
