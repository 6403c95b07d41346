package apiserver

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authz"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/connect"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
)

// AuthorizeAdministrator is for a request that is served outside the API. It returns the sender, if that may do everything
// in the whole cluster, as with the role cluster-admin. Otherwise it responds with the refusal, and returns false.
//
// A permission for the path is not enough: roles for monitoring may read all paths.
func (s *Server) AuthorizeAdministrator(w http.ResponseWriter, r *http.Request) (Identity, bool) {
	id, _, refused := s.authenticate(r)
	if refused != nil {
		s.refuse(w, r, refused)
		return Identity{}, false
	}
	if err := s.confirmAdministrator(r.WithContext(authn.NewContext(r.Context(), id)), id); err != nil {
		s.writeError(w, r, err)
		return id, false
	}
	return id, true
}

// confirmAdministrator decides again after a read index, so that no server which lags accepts a revoked role.
func (s *Server) confirmAdministrator(r *http.Request, id Identity) error {
	if err := cmp.Or(connect.CheckOrigin(r), s.mayDoEverything(id, r)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.RequestTimeout)
	defer cancel()
	if err := s.readIndex(ctx); err != nil {
		return err
	}
	if _, _, err := s.authenticate(r); err != nil {
		return authenticationError(err)
	}
	return s.mayDoEverything(id, r)
}

func (s *Server) mayDoEverything(id Identity, r *http.Request) error {
	view := s.cfg.Store.View()
	allResources := request.Info{Verb: "*", GVR: schema.GroupVersionResource{Group: "*", Resource: "*"}}
	path := request.Info{Verb: strings.ToLower(r.Method), Path: r.URL.Path}
	err := cmp.Or(s.authz.Authorize(view, id, allResources), s.authz.Authorize(view, id, path))
	if apierrors.IsForbidden(err) {
		return authz.Forbidden(id, path, "it needs the role cluster-admin in the whole cluster")
	}
	return err
}
