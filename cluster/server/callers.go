package server

import (
	"context"
	"net/http"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// guards are the gate's, and those that need the API or the revocations of nodes.
func (srv *instance) guards() routes.Guards {
	guards := srv.gate.Guards()
	certificate := guards[routes.AdminCertificate]
	administrator := func(r *http.Request) (string, error) {
		if userOf(r).isAdministrator {
			return "", nil
		}
		_, err := certificate(r)
		return "", err
	}
	node := func(r *http.Request) (string, error) {
		if id, ok := srv.identify(r); ok && id.Role == pki.RoleAgent {
			return id.Name, nil
		}
		return "", rpc.Errorf(http.StatusUnauthorized, "the caller is no node")
	}
	guards[routes.Administrator], guards[routes.Node] = administrator, node
	guards[routes.NodeOrAdministrator] = func(r *http.Request) (string, error) {
		if name, err := node(r); err == nil {
			return name, nil
		}
		return administrator(r)
	}
	return guards
}

// dispatch sends each request for Shepherd's own paths to the API if RBAC decides on it, and otherwise to own.
func (srv *instance) dispatch(own routes.Mux) http.Handler {
	audited := srv.audited(srv.admitUsers(own))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := routes.For(r.URL.Path).Who
		isUsersRead := who == routes.AdminCertificateOrRBAC && r.Method == http.MethodGet && srv.isFromUser(r)
		if who == routes.RBAC || who == routes.Authenticated || isUsersRead {
			srv.api.ServeHTTP(w, r)
			return
		}
		audited.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), userKey{}, &pathUser{})))
	})
}

// admitUsers has the API authorize a user's request for a route that is open to the role cluster-admin.
func (srv *instance) admitUsers(own http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := routes.For(r.URL.Path).Who
		if (who == routes.Administrator || who == routes.NodeOrAdministrator) && srv.isFromUser(r) {
			user := userOf(r)
			if user.Identity, user.isAdministrator = srv.api.AuthorizeAdministrator(w, r); !user.isAdministrator {
				return
			}
		}
		own.ServeHTTP(w, r)
	})
}

// userKey leads to the *pathUser of a request.
type userKey struct{}

// pathUser is a user whom admitUsers has seen. The name is "" until it is known.
type pathUser struct {
	apiserver.Identity
	isAdministrator bool
}

func userOf(r *http.Request) *pathUser {
	if user, found := r.Context().Value(userKey{}).(*pathUser); found {
		return user
	}
	return &pathUser{}
}

// isFromUser reports whether RBAC decides on a request's sender.
func (srv *instance) isFromUser(r *http.Request) bool {
	if id, known := srv.identify(r); known {
		return id.Role == pki.RoleUser
	}
	return r.Header.Get("Authorization") != ""
}

func (srv *instance) hasAdminCertificate(r *http.Request) bool {
	id, ok := srv.identify(r)
	return ok && id.Role == pki.RoleAdmin
}
