package agent

import (
	"context"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

// serveHang freezes the agent for a drill. Only servers can ask, and the leader has authorized it.
func (a *Agent) serveHang(w http.ResponseWriter, r *http.Request) {
	if a.cfg.Process == nil {
		http.Error(w, "faults are disabled (--allow-faults=false)", http.StatusConflict)
		return
	}
	duration, err := wire.ParseFaultDuration(r.URL.Query().Get("duration"))
	if err == nil {
		err = a.cfg.Process.Check(r.Context(), wire.FaultWorker)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusAccepted)
	if r.URL.Query().Get("dryRun") != "false" {
		return
	}
	a.logger.Warn("a drill freezes this agent", "duration", duration)
	time.AfterFunc(wire.FaultDelay, func() {
		if err := a.cfg.Process.Hang(duration); err != nil {
			a.logger.Error("the drill's fault failed", "error", err)
		}
	})
}

// FencedPods names the pods that end if this agent stops renewing their leases.
func (a *Agent) FencedPods(ctx context.Context) []string { return leasedPods(a.runtime.Pods(ctx)) }

func leasedPods(pods []runtime.PodStatus) (names []string) {
	for _, p := range pods {
		if p.Alive && p.Leased {
			names = append(names, p.Namespace+"/"+p.Name)
		}
	}
	return names
}
