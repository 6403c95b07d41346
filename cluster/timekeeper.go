package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// samplePeriod is how often clocks are compared.
	samplePeriod = time.Second
	// clockNoise is the difference between two clocks that is left alone.
	clockNoise = 100 * time.Millisecond
	// A difference of up to maxSlew is removed by slewRate in each period, without a command.
	maxSlew, slewRate = 2 * time.Second, 250 * time.Millisecond
	// stepDelay is how long the voters must agree on a larger difference before it becomes a step.
	stepDelay = 3 * time.Second
	// shortOutage is the longest time without any server that is not recorded as a step.
	shortOutage = time.Minute
	// wrongClock is the difference from the cluster time at which a wall clock is reported.
	wrongClock = 5 * time.Second
)

var errClocksDiffer = errors.New("the wall clocks of the two voters that respond differ")

// timekeeper sets the clock: on the leader by the voters' wall clocks, elsewhere by the leader's
// cluster time. Only keepClock uses it.
type timekeeper struct {
	*Node
	wanted time.Duration // the step that the voters ask for
	since  time.Time     // since when; zero if they ask for none

	problem     string // as last logged
	wallIsWrong bool
}

// keepClock runs until the node stops.
func (n *Node) keepClock() {
	k := &timekeeper{Node: n}
	for pruned := time.Now(); n.ctx.Err() == nil; {
		l, wait := n.destination(), samplePeriod
		if l.ready {
			k.report(k.lead(l.term))
		} else if k.since = (time.Time{}); l.leader != "" && !l.elected {
			k.follow(raft.Server{ID: l.leader, Address: l.address})
			if !n.clock.isKnown() {
				wait = n.timing.Commit
			}
		}
		k.watchWall()
		if time.Since(pruned) >= time.Second {
			n.live.prune(n.live.isKnown)
			pruned = time.Now()
		}
		n.pause(l.changed, wait)
	}
}

// reading is another server's clocks, each minus a mark of this server's.
type reading struct {
	*wire.TermReply
	wall, cluster time.Duration
	noise         time.Duration // the error of the measurement
}

// readClocks measures as NTP does: the reply counts as made halfway through the round trip.
func (n *Node) readClocks(ctx context.Context, m mark, s raft.Server) (reading, error) {
	before, begun := m.now(), time.Now()
	query := wire.EncodeTermQuery(&wire.TermQuery{From: n.cfg.ID, Term: n.raft.CurrentTerm()})
	r, err := callMember(ctx, n, s, wire.LinkTerm, query, wire.DecodeTermReply)
	if err != nil {
		return reading{}, err
	}
	noise := time.Since(begun) / 2
	middle := before.Add(noise)
	return reading{TermReply: r, wall: time.Unix(0, r.Wall).Sub(middle), cluster: time.Unix(0, r.Time).Sub(middle), noise: noise}, nil
}

// clockPoll is what a majority of the voters, or more, said about the time.
type clockPoll struct {
	walls []time.Duration // their wall clocks minus the mark, sorted
	mark
	kept *reading // of a voter that knows the cluster time, if any does
}

// pollVoters waits for all voters, but with hasty only until a majority agrees.
func (n *Node) pollVoters(hasty bool) (p clockPoll, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Round)
	defer cancel()
	all := voters(n.servers())
	need, rest := majority(len(all)), n.others(all)
	if p.mark = n.clock.mark(); len(rest) < len(all) {
		p.walls = append(p.walls, n.cfg.Wall().Round(0).Sub(p.now()))
	}
	m := p.mark // for questions that outlive this call
	ask := func(ctx context.Context, s raft.Server) (reading, error) { return n.readClocks(ctx, m, s) }
	err = askAll(ctx, &n.tasks, rest, ask, func(_ raft.Server, r reading, err error) bool {
		if err != nil {
			return false // the failure detector reports it
		}
		p.walls = append(p.walls, r.wall)
		slices.Sort(p.walls)
		if r.Time != 0 && time.Duration(r.Offset) == p.offset {
			p.kept = &r
		}
		return hasty && len(p.walls) >= need && (p.walls[len(p.walls)-1]-p.walls[0]).Abs() <= maxSlew
	})
	if len(p.walls) < need {
		return p, errors.Join(fmt.Errorf("%w: %d of %d voters told their time", ErrNoQuorum, len(p.walls), len(all)), err)
	}
	return p, nil
}

// median of sorted differences. Of an even number, every value between the two middle ones is a
// median; it returns the one nearest to zero, which one wrong clock cannot move past a right one.
func median(sorted []time.Duration) time.Duration {
	return min(max(0, sorted[(len(sorted)-1)/2]), sorted[len(sorted)/2])
}

// judgeClocks returns by how much the cluster time should move. Two clocks move it only if they
// are nearer to each other than to it: nothing says which of them is right.
func judgeClocks(sorted []time.Duration) (time.Duration, error) {
	by := median(sorted)
	if len(sorted) == 2 {
		if apart := (sorted[1] - sorted[0]).Abs(); apart > wrongClock && apart >= by.Abs() {
			return 0, errClocksDiffer
		}
	}
	return by, nil
}

// lead moves the cluster time towards the voters' median.
func (k *timekeeper) lead(term uint64) error {
	since := k.since
	k.since = time.Time{}
	p, err := k.pollVoters(false)
	if err != nil {
		k.logger.Debug("cluster time", "error", err) // Raft ends a leadership without a quorum
		return nil
	}
	by, err := judgeClocks(p.walls)
	switch {
	case err != nil || by.Abs() <= clockNoise:
		return err
	case by.Abs() <= maxSlew:
		k.clock.correct(p.mark, min(max(by, -slewRate), slewRate))
		return nil
	case since.IsZero() || (by-k.wanted).Abs() > maxSlew:
		k.wanted, k.since = by, time.Now()
		return nil
	}
	if k.since = since; time.Since(since) < stepDelay {
		return nil
	}
	return k.stepClock(term, by, p.offset)
}

// stepClock commits a step that was measured when the sum of the steps was offset.
func (n *Node) stepClock(term uint64, by, offset time.Duration) error {
	view := n.store.View()
	steps, from := view.Steps(), n.clock.now()
	if steps.Offset != offset {
		return nil // an earlier step was applied late
	}
	step := fsm.Step{From: from, To: from.Add(by)}
	cmd := fsm.Command{Term: term, Ops: []fsm.Op{{Verb: fsm.Create, Key: fsm.StepsKey, UID: string(uuid.NewUUID()), Data: steps.With(step).Data()}}}
	if o := view.Get(fsm.StepsKey); o != nil {
		cmd.Pre = []fsm.Precondition{{Key: o.Key, UID: o.UID, Revision: o.Modified}}
		cmd.Ops[0].Verb, cmd.Ops[0].UID = fsm.Update, o.UID
	}
	if by < 0 {
		cmd.Level, cmd.Rewind = fsm.LevelTime, true
	}
	if err := n.commandLevels.checkCommand(&cmd); err != nil {
		return fmt.Errorf("it cannot be set back until all servers are upgraded: %w", err)
	}
	if !n.clock.announce(by) {
		return errors.New("the previous step is not committed yet")
	}
	res, err := n.batch.propose(n.ctx, cmd)
	if err == nil && res.Code != fsm.OK {
		err = fmt.Errorf("the command was refused: %s %s", res.Code, res.Detail)
	}
	if err != nil {
		if !errors.Is(err, ErrAmbiguous) {
			n.clock.withdraw()
		}
		return err
	}
	n.logger.Info("the cluster time was set to the median of the voters' clocks", "from", step.From.UTC().Format(time.RFC3339), "to", step.To.UTC().Format(time.RFC3339))
	return nil
}

// follow takes the leader's cluster time, if both have applied the same steps.
func (k *timekeeper) follow(leader raft.Server) {
	ctx, cancel := context.WithTimeout(k.ctx, k.timing.Round)
	defer cancel()
	m := k.clock.mark()
	r, err := k.readClocks(ctx, m, leader)
	switch {
	case err != nil:
		k.logger.Debug("cluster time", "error", err)
	case !r.KeepsTime && !k.clock.isKnown(): // an older build tells its time only by its commands
		caughtUp := k.caughtUp.Load() // before the poll's mark
		p, err := k.pollVoters(true)
		if err != nil {
			return
		}
		if by, ok := underOldLeader(median(p.walls), caughtUp, k.store.View().Time()); ok && k.clock.correct(p.mark, by) {
			k.clock.setKnown()
		}
	case r.Time != 0 && time.Duration(r.Offset) == m.offset && (!k.clock.isKnown() || r.cluster.Abs() > clockNoise+r.noise):
		if k.clock.correct(m, r.cluster) {
			k.clock.setKnown()
		}
	}
}

// underOldLeader returns how far to move from the last command towards the voters' median, and
// false if that cannot be said yet. A large difference stays, so that a later leader records it
// as a step.
func underOldLeader(by time.Duration, caughtUp bool, committed time.Time) (time.Duration, bool) {
	if by <= shortOutage || caughtUp && committed.IsZero() {
		return max(by, 0), true
	}
	return 0, caughtUp
}

// startClock makes sure that a new leader knows the cluster time, and reports whether it does.
// If all servers were down nobody has counted, so the voters' median holds at once.
func (n *Node) startClock(term uint64) bool {
	n.clock.withdraw() // the barrier has decided what earlier terms proposed
	if n.clock.isKnown() {
		return true
	}
	p, err := n.pollVoters(true)
	if err != nil {
		n.logger.Debug("cluster time", "error", err)
		return false
	}
	switch by := median(p.walls); {
	case p.kept != nil:
		n.clock.correct(p.mark, p.kept.cluster)
	case n.store.View().Time().IsZero() || by >= -maxSlew && by <= shortOutage:
		n.clock.correct(p.mark, by)
	default:
		if err := n.stepClock(term, by, p.offset); err != nil {
			n.logger.Debug("cluster time", "error", err) // the timekeeper tries again, and reports it
		}
	}
	n.clock.setKnown()
	return true
}

// awaitClock gives a server that has just started a moment to learn the cluster time, so that its
// first requests are not judged by its own wall clock.
func (n *Node) awaitClock(ctx context.Context) {
	if !n.clock.isKnown() {
		n.pauseUnder(ctx, n.clock.known, n.timing.Round)
	}
}

// report logs each new reason why the cluster time does not follow the voters.
func (k *timekeeper) report(err error) {
	switch {
	case err == nil:
		k.problem = ""
	case err.Error() != k.problem && k.ctx.Err() == nil:
		k.problem = err.Error()
		k.logger.Warn("the cluster time stays as it is; run sheepctl doctor to compare the clocks", "reason", err)
	}
}

// watchWall logs when this machine's wall clock becomes wrong, and right again.
func (k *timekeeper) watchWall() {
	offset := k.wallOffset()
	switch wrong := offset.Abs() > wrongClock; {
	case wrong == k.wallIsWrong:
	case wrong:
		k.logger.Warn("this machine's clock differs from the cluster time; turn on time synchronization", "offset", offset.Round(time.Second))
	default:
		k.logger.Info("this machine's clock agrees with the cluster time again")
	}
	k.wallIsWrong = offset.Abs() > wrongClock
}

// wallOffset is how far this machine's wall clock is ahead of the cluster time.
func (n *Node) wallOffset() time.Duration {
	if !n.clock.isKnown() {
		return 0
	}
	return n.cfg.Wall().Round(0).Sub(n.clock.now())
}

// describeClock adds a server's wall clock to its status. A wrong one harms nothing, so the server
// stays healthy.
func describeClock(m *wire.Member, st *wire.ServerStatus) {
	if !st.KnowsTime {
		return
	}
	offset := time.Duration(st.ClockOffset)
	millis := offset.Milliseconds()
	m.ClockOffset = &millis
	if m.Detail != "" || offset.Abs() <= wrongClock {
		return
	}
	side := "ahead of"
	if offset < 0 {
		side = "behind"
	}
	m.Detail = fmt.Sprintf("its clock is %v %s the cluster time", offset.Abs().Round(time.Second), side)
}
