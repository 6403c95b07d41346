package server

import (
	"context"
	"net/http"
	"slices"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/notification"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// administratorPaths are open to a user with the role cluster-admin, as to an administrator certificate. Those that are
// missing need the certificate: the backups' passphrase, downloads of backups, and the cluster's keys and join tokens.
var administratorPaths = []string{
	wire.PathServers, wire.PathTransfer, wire.PathRemove, wire.PathPromote, wire.PathMeet,
	backup.PathSchedule, imported.PathList, imported.PathCopy,
	volumebackup.PathStatus, volumebackup.PathCatalog, volumebackup.PathNow, volumebackup.PathRestore, volumebackup.PathForget,
	notification.Path, notification.PathAdd, notification.PathTest, notification.PathRemove, notification.PathSilence, notification.PathDrill,
}

// userKey leads to the *pathUser of a request.
type userKey struct{}

// pathUser is a user who has asked for one of the administratorPaths. The name is "" until it is known.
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

// admitAdministrators authorizes a user's request for one of the administratorPaths, and audits all requests.
func (srv *instance) admitAdministrators(own http.Handler) http.Handler {
	audited := srv.audited(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if slices.Contains(administratorPaths, r.URL.Path) && srv.isFromUser(r) {
			user := userOf(r)
			if user.Identity, user.isAdministrator = srv.api.AuthorizeAdministrator(w, r); !user.isAdministrator {
				return
			}
		}
		own.ServeHTTP(w, r)
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		audited.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), userKey{}, &pathUser{})))
	})
}

// isFromUser reports whether RBAC decides on a request's sender.
func (srv *instance) isFromUser(r *http.Request) bool {
	if id, known := srv.identify(r); known {
		return id.Role == pki.RoleUser
	}
	return r.Header.Get("Authorization") != ""
}

// isAdmin is true for an administrator certificate, and for a user whom admitAdministrators has authorized.
func (srv *instance) isAdmin(r *http.Request) bool {
	return userOf(r).isAdministrator || srv.hasAdminCertificate(r)
}

func (srv *instance) hasAdminCertificate(r *http.Request) bool {
	id, ok := srv.identify(r)
	return ok && id.Role == pki.RoleAdmin
}
