package world

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
)

// A cluster that heals once all servers are back may still fail with a bare quorum. The faults here leave only
// that, and require a write from it. They run alone, after all others, so that the quorum is known to be sound.

const (
	// electionLimit is enough for several elections, with timeouts that earlier faults have widened.
	electionLimit = time.Minute
	// resumeLimit applies if the leader has stayed.
	resumeLimit = 2 * time.Second
)

// runQuorumFaults reports whether all checks have passed.
func (w *world) runQuorumFaults() bool {
	for _, f := range w.plan.Faults {
		if !f.Kind.RunsAlone() {
			continue
		}
		w.trace.Logf("sim", "fault %v begins", f)
		switch target := w.serversByName[w.resolve(f.Target)]; f.Kind {
		case plan.RotateCA:
			w.rotateCA(f)
		case plan.MissMembers:
			target.missMembers(f.For)
		default:
			target.fillQuorum(f.For)
		}
		if !w.awaitRest() {
			return false
		}
	}
	return true
}

// others returns the other servers in random order.
func (s *serverDaemon) others() []*serverDaemon {
	list := slices.DeleteFunc(slices.Clone(s.w.servers), func(other *serverDaemon) bool { return other == s })
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// missMembers keeps the server off while the spare one replaces another, which keeps running. Then as many
// of the rest lose their power as a quorum allows, and the server returns.
func (s *serverDaemon) missMembers(off time.Duration) {
	w, others := s.w, s.others()
	replaced, lost := others[0], others[1:1+len(w.servers)/2]
	powerOn, shrink := s.cutPower(), w.grow()
	spare := w.serversByName[plan.Spare]
	w.await("the spare server votes", spare.votes)
	replaced.remove()
	w.mustServe(spare, electionLimit)
	time.Sleep(off)
	var restore []func()
	for _, other := range lost {
		restore = append(restore, other.cutPower())
	}
	powerOn()
	w.mustServe(s, electionLimit)
	for _, on := range restore {
		on()
	}
	replaced.wipe()()
	shrink()
}

// votes returns nil if the server knows that it is a voter.
func (s *serverDaemon) votes() error {
	running := s.running
	if running == nil || !slices.ContainsFunc(running.Node().Members(), func(m wire.Member) bool { return m.Name == s.Name && m.Role != wire.RoleNonvoter }) {
		return fmt.Errorf("%s has no vote", s.Name)
	}
	return nil
}

// fillQuorum fills the disks of all other servers while a client writes, and then frees just enough for a quorum.
func (s *serverDaemon) fillQuorum(length time.Duration) {
	w := s.w
	var frees []func()
	for _, other := range s.others() {
		frees = append(frees, other.impair(plan.Fault{Kind: plan.FullDisk}))
	}
	stop := repeat(time.Second, func() { w.trace.Logf("sim", "a write to full disks: %v", s.write()) })
	time.Sleep(length)
	stop()
	limit := electionLimit
	if w.leader() == s {
		limit = resumeLimit
	}
	for i, free := range frees {
		if i == len(w.servers)/2 {
			w.mustServe(s, limit)
		}
		free()
	}
}

// write changes an object through the server.
func (s *serverDaemon) write() error {
	return s.w.sendTo(s, http.MethodPatch, "/api/v1/namespaces/default", fmt.Sprintf(`{"metadata":{"annotations":{"written":"%d"}}}`, rand.Uint64()))
}

// mustServe is the check "quorum": a write through the server is acknowledged in time.
func (w *world) mustServe(s *serverDaemon, limit time.Duration) {
	start := time.Now()
	w.await("the quorum serves", func() error {
		err := s.write()
		if took := time.Since(start); took > limit {
			w.trace.Failf("quorum", "a quorum is sound, but a write through %s needs more than %v; after %v its error is: %v", s.Name, limit, took, err)
		}
		return err
	})
	w.trace.Count("writes of a bare quorum")
}
