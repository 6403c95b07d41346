package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/token"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/access"
)

// serveGrantToken serves access.PathTokens. Nothing is stored: this server signs the token.
func (s *Server) serveGrantToken(w http.ResponseWriter, r *http.Request, _ string) {
	issued, err := s.issueGrantToken(r)
	var body []byte
	if err == nil {
		body, err = json.Marshal(issued)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	s.writeBody(w, r, http.StatusCreated, codec.TypeJSON, body)
}

func (s *Server) issueGrantToken(r *http.Request) (*access.Token, error) {
	if r.Method != http.MethodPost {
		return nil, apistatus.MethodNotAllowed(schema.GroupResource{}, strings.ToLower(r.Method))
	}
	if s.cfg.Tokens == nil {
		return nil, apierrors.NewServiceUnavailable(errNoTokens.Error())
	}
	name := strings.TrimPrefix(r.URL.Path, access.PathTokens+"/")
	if err := access.CheckName(name); err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	grant := token.Ref{Name: access.UserPrefix + name, UID: r.URL.Query().Get("uid")}
	view, err := s.readView(r.Context(), 0)
	if err != nil {
		return nil, err
	}
	// Whoever has the token acts as the user, so it takes the permission to do that.
	if err := s.authz.AuthorizeImpersonation(view, authn.FromContext(r.Context()), Identity{User: grant.Name}); err != nil {
		return nil, err
	}
	bindings := rbacv1.Resource("clusterrolebindings")
	binding, found, err := resource.Get[*rbacv1.ClusterRoleBinding](s.decoder, view, bindings.String(), "", grant.Name)
	switch {
	case err != nil:
		return nil, apierrors.NewInternalError(err)
	case !found || binding.DeletionTimestamp != nil:
		return nil, apierrors.NewNotFound(bindings, grant.Name)
	case string(binding.UID) != grant.UID:
		return nil, apierrors.NewConflict(bindings, grant.Name, fmt.Errorf("its UID is not %q", grant.UID))
	}
	expires, err := access.Expiry(binding)
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	if expires.Sub(s.now()) > access.MaxLifetime+time.Minute { // the clocks of servers differ a little
		return nil, apierrors.NewBadRequest(fmt.Sprintf("the grant %s is dated in the future: revoke it, and grant it again", name))
	}
	text, err := s.cfg.Tokens.IssueGrant(grant, string(resource.NewUID(&s.random)), expires)
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	return &access.Token{Token: text, Expires: expires}, nil
}

// grantOf returns the grant whose token the real sender of a request has shown.
func grantOf(ctx context.Context) (token.Ref, bool) {
	id := authn.FromContext(ctx)
	if sender := id.Impersonator(); sender != nil {
		id = *sender
	}
	return token.Ref{Name: id.User, UID: id.UID}, id.UsesToken() && strings.HasPrefix(id.User, access.UserPrefix)
}

// confirmGrant keeps a lagging or partitioned server from serving a revoked grant. Shepherd's own
// paths go by the local state, because status and drills must work without a leader.
func (s *Server) confirmGrant(r *http.Request) error {
	grant, ok := grantOf(r.Context())
	if !ok || s.cfg.Paths.handler(r.URL.Path) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.RequestTimeout)
	defer cancel()
	if err := s.cfg.Tokens.ConfirmGrant(ctx, grant); err != nil {
		return authenticationError(err)
	}
	return nil
}

// whileGranted ends a long-running request when its grant is revoked, and when this server is cut
// off and would not hear of that.
func (s *Server) whileGranted(r *http.Request) (_ *http.Request, end func()) {
	grant, ok := grantOf(r.Context())
	if !ok {
		return r, func() {}
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	interrupt := func() {
		cancel(apierrors.NewServiceUnavailable("the request was interrupted: its access was revoked, or this server has lost its quorum; try again"))
	}
	stop := context.AfterFunc(s.cfg.Serving(), interrupt)
	go func() {
		defer interrupt()
		defer stop()
		s.cfg.Tokens.AwaitRevocation(ctx, grant)
	}()
	return r.WithContext(ctx), func() { cancel(nil) }
}
