package cluster

import (
	"time"

	"github.com/shepherd-project/shepherd/cluster/internal/task"
)

// healthProbe takes read indexes for the healthMonitor. One read index proves that there is a
// leader, that a quorum follows it, that this server reaches it, and that this server applies
// what it commits.
//
// The result only decides where clients go. Every read still takes a read index of its own.
type healthProbe struct {
	*replica
	health *healthMonitor
	peers  *peers
	reads  *reader
}

// run takes a read index every Timing.Round, until the node stops.
func (p *healthProbe) run() {
	expiry := time.AfterFunc(p.health.servingTimeout(), p.health.expire)
	defer expiry.Stop()
	deadline := time.Now().Add(p.health.servingTimeout())
	for p.ctx.Err() == nil {
		changed := p.leadership.Load().changed
		err := p.reads.readIndex(p.ctx)
		p.health.recordProbe(err)
		if err != nil {
			p.pause(changed, 2*p.timing.Commit)
			continue
		}
		left := max(p.validity(), time.Until(deadline))
		deadline = time.Now().Add(left)
		expiry.Reset(left)
		if !p.health.caughtUp.Swap(true) {
			p.logger.Info("state has caught up", "index", p.store.Applied(), "revision", p.store.View().Revision())
		}
		p.pause(p.health.serving().Done(), task.UntilTick(time.Now(), p.timing.Round)) // with the pings and the other servers' probes: one wakeup
	}
}

// validity is how long the read index that has just completed counts. Behind an MTU black hole
// small messages still pass while pings fail. Such a server gets no time for an election,
// because it will have no part in the result.
func (p *healthProbe) validity() time.Duration {
	if t := p.peers.topology(); p.cfg.FailureDetector && !t.HasQuorum(t.Self) && len(t.Reports) == 1 {
		return 2 * p.roundTimeout()
	}
	return p.health.servingTimeout()
}
