package server

import (
	"context"
	"errors"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
	"github.com/shepherd-project/shepherd/cluster/join"
)

// upkeepInterval is how often certificates, tokens and the kubeconfig are checked. That
// costs almost nothing, and files are written only if something has changed.
const upkeepInterval = 2 * time.Second

// errUpkeep is why a server is not ready before its files are written.
var errUpkeep = errors.New("the server is still starting; if that takes long, its log says why")

// isReady is nil while clients may be sent to this server.
func (srv *instance) isReady() error {
	if err := srv.node.CanServe(); err != nil {
		return err
	}
	if !srv.ready.Load() {
		return errUpkeep
	}
	return nil
}

// upkeep makes the server a member, and then renews its certificates, tokens and
// kubeconfig.
func (srv *instance) upkeep() {
	ctx := srv.asking
	if err := srv.enter(ctx); err != nil {
		if ctx.Err() == nil {
			srv.failAsMember(ctx, err)
		}
		return
	}
	srv.loops.Go(func() { srv.watchMembership(ctx) })
	startup := backoff.Exponential{Base: 20 * time.Millisecond, Limit: 100 * time.Millisecond} // until the first success
	wait := startup.Base
	begun := time.Now()
	failing := trouble{begun: begun}
	var scrubber homeScrubber
	for ctx.Err() == nil {
		scrubber.run(srv)
		changed := srv.node.LeadershipChanged()
		err := srv.upkeepOnce(ctx, begun)
		switch {
		case err == nil:
			if !srv.ready.Swap(true) {
				close(srv.becameReady)
			}
			wait, failing = upkeepInterval, trouble{}
			changed = nil // nothing waits for a leader, and a failover needs the CPU
		case ctx.Err() != nil:
			return
		default:
			if !srv.ready.Load() {
				wait = startup.Next(wait)
			}
			if failing.worthALine(time.Now()) {
				srv.logger.Warn("this server's certificates, join tokens and kubeconfig are not up to date; retrying", "ready", srv.ready.Load(), "reason", err)
			}
		}
		select {
		case <-task.NextTick(wait):
		case <-changed:
		case <-srv.admin.rotated:
		case <-ctx.Done():
		}
	}
}

// trouble is a failure that goes on. A server that starts has to wait for others, so it says
// nothing for a while.
type trouble struct{ begun, said time.Time }

const (
	startPatience = 5 * time.Second
	troubleAgain  = time.Minute
)

func (t *trouble) worthALine(now time.Time) bool {
	if now.Sub(t.begun) < startPatience || now.Sub(t.said) < troubleAgain {
		return false
	}
	t.said = now
	return true
}

// enter makes the server a member at its advertised address, unless it is one already.
func (srv *instance) enter(ctx context.Context) error {
	address := srv.cfg.Advertise
	if !srv.home.MustEnter(address) {
		return nil
	}
	j := srv.joiner()
	j.Servers, j.Found = append(j.Servers, srv.home.Via()...), srv.addresses
	if srv.home.Member() { // it moves to a new address, where it may be the only server that is up
		j.Found = func() []string { return append(srv.addresses(), address) }
		// While it waits for the others, the kubeconfig must name the new address
		// already, with a certificate that is valid.
		if err := srv.renew(); err != nil {
			return err
		}
		if err := srv.home.WriteKubeconfig(address, srv.cfg.sharedAddress(), srv.node.Servers()); err != nil {
			return err
		}
	}
	self := wire.Server{ID: srv.home.ID(), Name: srv.home.Name(), Address: address}
	if err := j.Enter(ctx, srv.verifier, srv.home.Server, self); err != nil {
		return err
	}
	srv.logger.Info("this server is a member of the cluster", "address", address)
	return srv.home.Entered(address)
}

// leaderless is how long a server knows no leader before it asks the others whether it
// is still a member.
const leaderless = 3 * time.Second

// watchMembership ends the server if it was removed from the cluster, or a clone has its seat. Nobody may tell
// it so, because the others do not speak Raft with it any more. So it asks them while
// it knows no leader.
func (srv *instance) watchMembership(ctx context.Context) {
	tick := time.NewTicker(leaderless)
	defer tick.Stop()
	for before := true; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		leader, _ := srv.node.Leader()
		if leader != "" || before {
			before = leader != ""
			continue
		}
		err := srv.askWhetherMember(ctx)
		if errors.Is(err, consensus.ErrRemoved) || errors.Is(err, consensus.ErrCopied) {
			srv.failAsMember(ctx, err)
			return
		}
		if err != nil {
			srv.logger.Debug("cannot confirm this server's membership", "reason", err)
		}
	}
}

func (srv *instance) askWhetherMember(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*leaderless)
	defer cancel()
	j := &join.Client{Servers: srv.cfg.Join, Timeout: leaderless, DialContext: srv.cfg.Dial}
	for _, address := range srv.addresses() {
		if address != srv.cfg.Advertise {
			j.Servers = append(j.Servers, address)
		}
	}
	if len(j.Servers) == 0 {
		return nil // it is alone
	}
	self := wire.Server{ID: srv.home.ID(), Name: srv.home.Name(), Address: srv.cfg.Advertise}
	return j.Enter(ctx, srv.verifier, srv.home.Server, self)
}

// renew replaces the certificates that are due.
func (srv *instance) renew() error {
	renew := srv.home.Renew
	if !srv.node.KnowsTime() {
		renew = srv.home.RenewByLocalClock
	}
	hosts, unreadable := srv.certifiedHosts()
	if unreadable != nil { // the certificate must not expire for that
		srv.logger.Debug("cannot read the cluster's CIDRs", "error", unreadable)
	}
	renewed, err := renew(hosts, srv.cfg.CertificateTTL, srv.now())
	if renewed {
		srv.logger.Info("certificates were renewed")
	}
	return err
}

// upkeepOnce renews what is due.
func (srv *instance) upkeepOnce(ctx context.Context, begun time.Time) error {
	knowsTime, notReady := srv.node.KnowsTime(), srv.node.Ready()
	if knowsTime || time.Since(begun) > timeWait {
		if err := srv.admin.follow(srv.now()); err != nil {
			return err
		}
		if err := srv.renew(); err != nil {
			return err
		}
	}
	if err := srv.home.WriteKubeconfig(srv.cfg.Advertise, srv.cfg.sharedAddress(), srv.node.Servers()); err != nil {
		return err
	}
	if notReady != nil {
		return notReady
	}
	if !knowsTime {
		return errNoTime
	}
	srv.ca.run(ctx)
	if !srv.ready.Load() {
		if err := srv.beginBackupSchedule(ctx); err != nil {
			return err
		}
		err := awaitSystemNamespaces(ctx, srv.store)
		if errors.Is(err, context.DeadlineExceeded) {
			srv.logger.Warn("a system namespace is missing, and this server starts without it; look for errors in the leader's log", "reason", err)
		} else if err != nil {
			return err
		}
	}
	if srv.gate.TokensGood() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return srv.gate.EnsureTokens(ctx)
}
