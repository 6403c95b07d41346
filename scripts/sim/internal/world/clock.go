package world

import (
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
)

// maxSkew is how far the cluster time may be from the right one.
const maxSkew, clockCheckInterval = 5 * time.Second, 250 * time.Millisecond

// checkClusterTime checks the time of the last command, until more than one server has had a wrong clock.
// The time may stand still while no server runs, but never goes back before the start.
func (w *world) checkClusterTime() {
	start := time.Now()
	for ; len(w.wrongClocks) <= 1 && !w.trace.Failed(); time.Sleep(clockCheckInterval) {
		for _, s := range w.servers {
			if s.running == nil {
				continue
			}
			if at := s.running.Store().View().Time(); !at.IsZero() && (at.Before(start.Add(-maxSkew)) || time.Until(at) > maxSkew) {
				w.trace.Failf("cluster time", "%s has applied a command that is off by %v, although at most one clock was wrong", s.Name, time.Until(at))
			}
		}
	}
}

// noteWrongClock is for a fault that begins on a machine.
func (w *world) noteWrongClock(f plan.Fault, name string) {
	if f.Kind == plan.Clock && w.serversByName[name] != nil {
		w.wrongClocks[name] = true
	}
}

// onTime returns nil if the cluster time is right on all servers.
func (w *world) onTime() error {
	for _, s := range w.servers {
		if s.running == nil {
			return fmt.Errorf("%s is down", s.Name)
		}
		if off := time.Until(s.running.Node().Now()); off.Abs() > maxSkew {
			return fmt.Errorf("it is off by %v on %s", off, s.Name)
		}
	}
	return nil
}
