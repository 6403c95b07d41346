package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// herdCalm is the time from the leader's kill after which no second is much busier than before, and nothing fails.
const herdCalm = 30 * time.Second

// second is what happened in one.
type second struct{ beats, others, dials, failed int64 }

func (s second) requests() int64 { return s.beats + s.others }

func (f *fleet) total() second {
	return second{f.beats.Load(), f.others.Load(), f.Dials.Load(), f.failed.Load()}
}

func (s second) minus(o second) second {
	return second{s.beats - o.beats, s.others - o.others, s.dials - o.dials, s.failed - o.failed}
}

func (b *bench) measure(ctx context.Context) error {
	if !harness.Sleep(ctx, b.settle) {
		return ctx.Err()
	}
	st, err := b.awaitLeader(ctx)
	if err != nil {
		return err
	}
	leader, term := b.cluster.Servers[b.cluster.Index(st.Leader)], st.Term
	logs, err := b.logEnds()
	if err != nil {
		return err
	}
	used := map[*harness.Server]time.Duration{}
	for _, s := range b.cluster.Servers {
		if used[s], err = s.CPU(); err != nil {
			return err
		}
	}
	begun := time.Now()
	b.fleet.worst.Store(0)
	seconds, killed, err := b.record(ctx, leader)
	if err != nil {
		return err
	}
	length := time.Since(begun)
	fmt.Printf("leader %s, term %d; %d agents, one heartbeat in %v each, new connections: %t, watches: %t, %d burners, %v:\n",
		st.Leader, term, b.agents, b.every, b.reconnect, b.watch, b.burners, length.Round(time.Second))
	for _, s := range b.cluster.Servers {
		if now, err := s.CPU(); err == nil && s.Running() {
			fmt.Printf("  CPU of server %s                 %.1f %% of a core\n", s.Name, 100*float64(now-used[s])/float64(length))
		}
	}
	lines, err := b.logged(logs)
	if err != nil {
		return err
	}
	fmt.Printf("  lines logged by all servers     %d\n", len(lines))
	for _, l := range lines[:min(len(lines), 20)] {
		fmt.Println("    " + l)
	}
	fmt.Printf("  slowest heartbeat               %v\n", time.Duration(b.fleet.worst.Load()).Round(time.Millisecond))
	return errors.Join(b.judge(ctx, leader, term, killed >= 0), herd(seconds, killed, b.agents))
}

// record counts every second, and kills the leader after a third of the time.
func (b *bench) record(ctx context.Context, leader *harness.Server) (seconds []second, killed int, err error) {
	killed = -1
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	last := b.fleet.total()
	for begun := time.Now(); time.Since(begun) < b.length || b.kill && killed < 0; { // a tick can be missed where all processors are busy
		if b.kill && killed < 0 && len(seconds) > 0 && time.Since(begun) >= b.length/3 {
			killed = len(seconds)
			fmt.Println("the leader is killed")
			if err := leader.Kill(); err != nil {
				return nil, 0, err
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, 0, ctx.Err()
		}
		now := b.fleet.total()
		s := now.minus(last)
		last = now
		seconds = append(seconds, s)
		fmt.Printf("%4.0f s: %d heartbeats, %d other requests, %d connections, %d failures\n", time.Since(begun).Seconds(), s.beats, s.others, s.dials, s.failed)
	}
	return seconds, killed, nil
}

// judge fails if an election was held that nobody caused, or a node was
// declared dead.
func (b *bench) judge(ctx context.Context, leader *harness.Server, term uint64, killed bool) error {
	st, err := b.awaitLeader(ctx)
	if err != nil {
		return err
	}
	var errs []error
	most := term
	if killed {
		most++
	}
	fmt.Printf("  leader and term at the end      %s, %d\n", st.Leader, st.Term)
	if st.Term > most || !killed && st.Leader != leader.Name {
		errs = append(errs, fmt.Errorf("term %d at the end, at most %d was expected: there was an unplanned election", st.Term, most))
	}
	var dead []string
	if err := daemons.Poll(ctx, func() (err error) { dead, err = b.dead(ctx); return err }); err != nil {
		return errors.Join(append(errs, err)...)
	}
	fmt.Printf("  nodes declared dead             %d\n", len(dead))
	if len(dead) > 0 {
		errs = append(errs, fmt.Errorf("%d live nodes are not ready: %s", len(dead), strings.Join(dead[:min(len(dead), 5)], ", ")))
	}
	return errors.Join(errs...)
}

// herd judges the rate of requests after the kill by that before. A third of the agents list and watch again
// within about a second, so that second may have one more request for each agent.
func herd(seconds []second, killed, agents int) error {
	var steady []float64
	mean := 0.0
	for _, s := range seconds[:max(killed, 0)] {
		steady = append(steady, float64(s.requests()))
		mean += float64(s.requests()) / float64(killed)
	}
	if killed <= 0 {
		return nil
	}
	peak, calm := 0.0, time.Duration(0)
	for i, s := range seconds[killed:] {
		r := float64(s.requests())
		peak = max(peak, r)
		if r > 1.5*max(mean, slices.Max(steady)) || s.failed > 0 {
			calm = time.Duration(i+1) * time.Second
		}
	}
	fmt.Printf("  requests a second               %.0f before, at most %.0f after: %.1f times\n", mean, peak, peak/mean)
	fmt.Printf("  calm after                      %v\n", calm)
	if limit := mean + float64(agents); peak > limit || calm > herdCalm {
		return fmt.Errorf("the herd made up to %.0f requests a second, for %v: at most %.0f and %v are allowed", peak, calm, limit, herdCalm)
	}
	return nil
}

// logEnds is how long each server's log is.
func (b *bench) logEnds() (map[*harness.Server]int64, error) {
	ends := map[*harness.Server]int64{}
	for _, s := range b.cluster.Servers {
		info, err := os.Stat(s.Log)
		if err != nil {
			return nil, err
		}
		ends[s] = info.Size()
	}
	return ends, nil
}

// logged is what the servers have logged since.
func (b *bench) logged(from map[*harness.Server]int64) (lines []string, err error) {
	for _, s := range b.cluster.Servers {
		f, err := os.Open(s.Log)
		if err != nil {
			return nil, err
		}
		_, err = f.Seek(from[s], io.SeekStart)
		in := bufio.NewScanner(f)
		in.Buffer(nil, 1<<20)
		for err == nil && in.Scan() {
			lines = append(lines, s.Name+": "+in.Text())
		}
		if err = errors.Join(err, in.Err(), f.Close()); err != nil {
			return nil, err
		}
	}
	return lines, nil
}
