package server

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/ingress/siteprobe"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
)

// rbacPaths are those of Shepherd's own paths that RBAC can grant.
func (srv *instance) rbacPaths() apiserver.Paths {
	get := func(value func(*http.Request) any) func(http.ResponseWriter, *http.Request, string) {
		return func(w http.ResponseWriter, r *http.Request, _ string) {
			w.Header().Set("Content-Type", "application/json")
			if err := json.NewEncoder(w).Encode(value(r)); err != nil {
				srv.logger.Debug("send the response", "path", r.URL.Path, "error", err)
			}
		}
	}
	return apiserver.Paths{
		wire.PathFaults:    srv.faults.Serve,
		wire.PathStatus:    get(func(r *http.Request) any { return srv.node.Status(r.Context()) }),
		backup.PathReport:  func(w http.ResponseWriter, r *http.Request, _ string) { srv.backupService.ServeReport(w, r) },
		wire.PathDiagnosis: get(func(*http.Request) any { return srv.diagnose() }),
	}
}

// byRBAC sends requests for rbacPaths and for the tokens of grants to the API. An administrator's request for the status or a
// diagnosis stays with own: it must work while the API is overloaded.
func (srv *instance) byRBAC(own http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next := own
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, wire.PathFaults), strings.HasPrefix(path, access.PathTokens), path == findings.Path:
			next = srv.api
		case path == siteprobe.BackendPath, path == history.Path, path == history.PathNotes:
			next = srv.api
		case r.Method == http.MethodGet && (path == wire.PathStatus || path == wire.PathDiagnosis || path == backup.PathReport):
			if srv.isFromUser(r) {
				next = srv.api
			}
		}
		next.ServeHTTP(w, r)
	})
}
