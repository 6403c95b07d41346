package server

import (
	"net/http"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/monitor"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/server/internal/agentrelay"
	"github.com/shepherd-project/shepherd/cluster/server/internal/repair"
	"github.com/shepherd-project/shepherd/cluster/server/internal/storagequota"
)

// ownRoutes are Shepherd's own routes on the API port. Package routes says who may use each one.
func (srv *instance) ownRoutes() routes.Mux {
	mux := routes.NewMux(srv.guards())
	srv.node.Register(mux)
	srv.gate.Register(mux)
	srv.notify.Register(mux)
	srv.backupService.Register(mux)
	mux.Handle("GET "+wire.PathServers, srv.serveServers)
	mux.Handle("GET "+wire.PathDiagnosis, rpc.NoBody(srv.serveDiagnosis))
	mux.Handle("GET "+join.PathRotateAdmin, rpc.NoBody(srv.admin.serve))
	mux.Handle("GET "+repair.Path, rpc.Plain(srv.repairSource().ServeHTTP))
	mux.Wrapped(srv.chargeExport).Handle("GET "+backup.Path, srv.serveExport)
	return mux
}

// chargeExport charges an administrator's download to the API's memory budget. The API is made after the routes.
func (srv *instance) chargeExport(next rpc.Handler) rpc.Handler {
	return rpc.Plain(func(w http.ResponseWriter, r *http.Request) { srv.api.ExportHandler(next.ServeHTTP)(w, r) })
}

// rbacPaths are the routes that the API serves once RBAC has permitted them.
func (srv *instance) rbacPaths(own routes.Mux) apiserver.Paths {
	paths := apiserver.Paths{wire.PathFaults: srv.faults.Serve}
	for path, serve := range own.ByRBAC {
		paths[path] = func(w http.ResponseWriter, r *http.Request, _ string) { serve.ServeHTTP(w, r) }
	}
	return paths
}

// linkRoutes are what other servers may ask for, beside the routes of the node.
func (srv *instance) linkRoutes() *http.ServeMux {
	links := http.NewServeMux()
	links.Handle("GET "+agentrelay.Path, srv.relay)
	links.Handle("POST "+wire.PathUnplug, rpc.NoBody(srv.faultMachine().Serve))
	links.Handle("POST "+wire.PathFreeze, rpc.NoBody(srv.faultMachine().Serve))
	if memory := srv.cfg.API.MemoryLimit; memory != nil {
		links.Handle("GET "+storagequota.Path, storagequota.Handler(srv.home.ID(), memory))
	}

	// Other servers may ask before this one has all its parts.
	onceStarted := func(path string, serve rpc.Handler) {
		links.Handle("GET "+path, rpc.Handler(func(w http.ResponseWriter, r *http.Request) error {
			if srv.forwards.Load() == nil {
				return errUpkeep
			}
			return serve(w, r)
		}))
	}
	ofMonitor := rpc.NoBody(func(r *http.Request) (any, error) { return srv.monitor.ServeLink(r) })
	onceStarted(findings.Path, ofMonitor)
	onceStarted(wire.PathDiagnosis, ofMonitor)
	onceStarted(monitor.PathUsers, func(w http.ResponseWriter, r *http.Request) error { return srv.monitor.ServeUsers(w, r) })
	onceStarted(backup.PathReport, func(w http.ResponseWriter, r *http.Request) error { return srv.backupService.ServeLink(w, r) })
	onceStarted(history.Path, func(w http.ResponseWriter, r *http.Request) error { return srv.recorder.ServeLink(w, r) })
	return links
}
