package nodeapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// unplugger is a Config.Process that can unplug its machine.
type unplugger interface {
	Machine() (wire.FaultMachine, error)
	Unplug(time.Duration) error
}

// serveUnplug unplugs the machine for a drill. Only servers can ask, and the leader has authorized it.
func (s *Server) serveUnplug(w http.ResponseWriter, r *http.Request) {
	machine, err := s.unplug(r)
	if err != nil {
		machine.Refusal = err.Error()
	}
	if err := json.NewEncoder(w).Encode(machine); err != nil {
		s.cfg.Logger.Debug("send the response", "error", err)
	}
}

func (s *Server) unplug(r *http.Request) (machine wire.FaultMachine, err error) {
	process, ok := s.cfg.Process.(unplugger)
	if !ok {
		return machine, errors.New("faults are disabled (--allow-faults=false)")
	}
	duration, err := wire.ParseFaultDuration(r.URL.Query().Get("duration"))
	if err == nil {
		machine, err = process.Machine()
	}
	switch {
	case err != nil:
		return machine, err
	case r.URL.Query().Get("dryRun") != "false":
		return machine, s.cfg.Process.Check(r.Context(), wire.FaultUnplug)
	case r.Context().Err() != nil: // a late start could outlast the leader's lock
		return machine, r.Context().Err()
	}
	s.cfg.Logger.Warn("a drill unplugs this machine", "duration", duration)
	time.AfterFunc(wire.FaultDelay, func() {
		if err := process.Unplug(duration); err != nil {
			s.cfg.Logger.Error("the drill's fault failed", "error", err)
		}
	})
	return machine, nil
}
