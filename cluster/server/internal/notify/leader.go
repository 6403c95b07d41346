package notify

import (
	"context"
	"errors"
	"time"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/cluster/server/internal/notify/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// agesTimeout limits the query for the nodes' last heartbeats.
const agesTimeout = time.Second

// followLeadership leads each of this server's terms with a new planner.
func (s *Service) followLeadership(ctx context.Context) {
	for ctx.Err() == nil {
		changed := s.cfg.Node.LeadershipChanged()
		term, leading := s.cfg.Node.Leadership()
		if leading {
			s.lead(ctx, term)
			continue
		}
		select {
		case <-changed:
		case <-s.cfg.Reports: // of a term that has ended
		case <-ctx.Done():
		}
	}
}

// lead returns when the term has ended.
func (s *Service) lead(ctx context.Context, term uint64) {
	var ledger replicatedLedger
	n := s.newNotifier()
	n.proveWrite = func(ctx context.Context) error { return s.proveWrite(ctx, term) }
	n.commit = func(ctx context.Context, c *plan.Change) error { return s.commit(ctx, term, &ledger, c) }
	ctx, cancel := context.WithCancel(ctx)
	ticker := time.NewTicker(tick)
	defer func() {
		ticker.Stop()
		cancel()
		n.sending.Wait()
		s.health.keep(nil)
	}()
	var report *findings.Report
	for {
		changed := s.cfg.Node.LeadershipChanged()
		current, leading := s.cfg.Node.Leadership()
		if !leading || current != term || ctx.Err() != nil {
			return
		}
		if err := n.leaderStep(ctx, &ledger, report); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("notifications are delayed; retrying", "error", err)
		}
		report = nil
		select {
		case report = <-s.cfg.Reports:
		case r := <-n.results:
			n.done(r)
			if !errors.Is(r.err, errCannotWrite) {
				s.health.record(r.target.ID, s.cfg.Node.Now(), r.err)
			}
		case <-s.wakeLeader:
		case <-ticker.C:
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (s *Service) commit(ctx context.Context, term uint64, l *replicatedLedger, c *plan.Change) error {
	cmd, err := l.command(s.cfg.Store.View(), c)
	if err != nil {
		return err
	}
	revision, err := s.propose(ctx, term, cmd)
	if err != nil {
		return err
	}
	l.Apply(c)
	l.revision = revision
	return nil
}

func (n *notifier) leaderStep(ctx context.Context, l *replicatedLedger, report *findings.Report) error {
	view := n.cfg.Store.View()
	set, err := readSettings(view)
	if err != nil {
		return err
	}
	if err := l.load(view); err != nil {
		return err
	}
	n.health.keep(set.Targets)
	in := set.input(n.instant(view))
	in.Paused, in.Epoch = view.RestoreUnconfirmed(), view.Epoch()
	in.EventID, in.Event = set.FailedDrillID, set.failedDrill()
	var o *plan.Observation
	if report != nil && len(set.Targets) > 0 {
		in.Maintenance = in.Maintenance || n.cfg.Maintenance()
		o = observe(report, func() map[string]time.Duration { return n.nodeAges(ctx) })
	}
	return n.step(ctx, &l.Ledger, set.Targets, in, o)
}

func (s *Service) nodeAges(ctx context.Context) map[string]time.Duration {
	ctx, cancel := context.WithTimeout(ctx, agesTimeout)
	defer cancel()
	ages, err := s.cfg.Node.Ages(ctx)
	if err != nil {
		s.cfg.Logger.Debug("the nodes' last heartbeats are unknown, so a lost node is announced later", "error", err)
	}
	return ages
}

func (s *Service) instant(view *fsm.View) instant {
	return instant{s.cfg.Node.Now(), view.Steps().Offset}
}
