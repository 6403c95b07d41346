package proxysync

import (
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/agent/ingress/proxy"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
)

// Register serves the proxy's evidence about its sites. Only servers may reach these paths.
func (s *Syncer) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+routetable.PathTraffic, func(w http.ResponseWriter, _ *http.Request) {
		reply, err := s.ask(&proxy.Request{Traffic: true})
		respond(w, reply.Traffic, err)
	})
	mux.HandleFunc("GET "+routetable.PathBackendCheck, func(w http.ResponseWriter, r *http.Request) {
		var check routetable.Check
		if err := json.Unmarshal([]byte(r.FormValue("check")), &check); err != nil {
			http.Error(w, "decode the check: "+err.Error(), http.StatusBadRequest)
			return
		}
		reply, err := s.ask(&proxy.Request{BackendCheck: &check})
		respond(w, reply.Check, err)
	})
	mux.HandleFunc("POST "+trial.Path, s.serveTrial)
}

func (s *Syncer) serveTrial(w http.ResponseWriter, r *http.Request) {
	var watch trial.Watch
	if err := json.NewDecoder(r.Body).Decode(&watch); err != nil {
		http.Error(w, "decode the watch: "+err.Error(), http.StatusBadRequest)
		return
	}
	reply, err := s.ask(&proxy.Request{Watch: &watch})
	if err == nil && reply.Trial == nil { // the proxy has an earlier version, so no rollout needs to wait for it
		http.NotFound(w, r)
		return
	}
	respond(w, reply.Trial, err)
}

// ask has a connection of its own, so that a slow backend delays no table and is not taken for a hung proxy.
func (s *Syncer) ask(request *proxy.Request) (reply proxy.Reply, err error) {
	s.mu.Lock()
	p := s.serving
	s.mu.Unlock()
	if p == nil {
		return reply, errors.New("no ingress proxy runs on this node")
	}
	control, err := dialControl(s.cfg.Dir, p.pid)
	if err != nil {
		return reply, err
	}
	defer control.Close()
	if err := control.SetDeadline(time.Now().Add(2 * proxy.CheckTimeout)); err != nil {
		return reply, err
	}
	if err := proxy.Send(control, request, nil); err != nil {
		return reply, err
	}
	fds, err := proxy.Receive(control, &reply, maxReplyBytes)
	proxy.CloseDescriptors(fds)
	if err == nil && reply.Error != "" {
		err = errors.New(reply.Error)
	}
	return reply, err
}

func respond[T any](w http.ResponseWriter, value *T, err error) {
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case value == nil:
		http.Error(w, "the ingress proxy still has an earlier version", http.StatusServiceUnavailable)
	default:
		_ = json.NewEncoder(w).Encode(value) // the server reports a response that is cut off
	}
}
