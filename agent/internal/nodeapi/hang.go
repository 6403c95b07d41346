package nodeapi

import (
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// serveHang freezes the agent for a drill. Only servers can ask, and the leader has authorized it.
func (s *Server) serveHang(w http.ResponseWriter, r *http.Request) {
	if s.cfg.Process == nil {
		http.Error(w, "faults are disabled (--allow-faults=false)", http.StatusConflict)
		return
	}
	duration, err := wire.ParseFaultDuration(r.URL.Query().Get("duration"))
	if err == nil {
		err = s.cfg.Process.Check(r.Context(), wire.FaultWorker)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusAccepted)
	if r.URL.Query().Get("dryRun") != "false" {
		return
	}
	s.cfg.Logger.Warn("a drill freezes this agent", "duration", duration)
	time.AfterFunc(wire.FaultDelay, func() {
		if err := s.cfg.Process.Hang(duration); err != nil {
			s.cfg.Logger.Error("the drill's fault failed", "error", err)
		}
	})
}
