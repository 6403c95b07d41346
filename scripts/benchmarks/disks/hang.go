package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const (
	// busyWriters is the number of clients that each send a write as soon as their last one has ended.
	busyWriters = 4
	// busyTimeout keeps a hung member from holding a busy writer.
	busyTimeout = 250 * time.Millisecond
)

// burnersPerCore has the CPU loads under which elections are counted, in busy loops for each core.
var burnersPerCore = []int{4, 16, 64}

// hangs is what short timeouts gain and cost in one system.
type hangs struct {
	failovers []time.Duration
	elections []uint64 // for each of burnersPerCore
}

// compareHangs measures one cluster at a time. It prints what was measured, also after a failure.
func compareHangs(ctx context.Context, o options) error {
	var errs []error
	var rows []string
	for _, s := range o.systems() {
		if ctx.Err() != nil {
			break
		}
		got, err := measureHangs(ctx, o, s)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s, err))
		}
		log.Printf("%s: failovers, ms: %s", s, formatAll(got.failovers))
		rows = append(rows, got.row(s.String()))
	}
	fmt.Print("\n| | SIGSTOP to the next write, p50 / max, ms |")
	for _, burners := range burnersPerCore {
		fmt.Printf(" elections in %v with %d busy loops a core |", o.period, burners)
	}
	fmt.Printf("\n|---|---|%s\n%s\n", strings.Repeat("---|", len(burnersPerCore)), strings.Join(rows, "\n"))
	return errors.Join(append(errs, ctx.Err())...)
}

func (h hangs) row(system string) string {
	cells := []string{system, format(stats.Median(h.failovers)) + " / " + format(stats.Percentile(h.failovers, 100))}
	for i := range burnersPerCore {
		cell := "-"
		if i < len(h.elections) {
			cell = fmt.Sprint(h.elections[i])
		}
		cells = append(cells, cell)
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

// measureHangs starts a new cluster, stops its leader in each round, and then counts its elections without a fault.
func measureHangs(ctx context.Context, o options, s system) (got hangs, err error) {
	dir, err := os.MkdirTemp(o.dir, "")
	if err != nil {
		return got, err
	}
	defer func() { err = errors.Join(stop(s, err), os.RemoveAll(dir)) }()
	if err := s.start(ctx, site{places: slices.Repeat([]harness.Place{{Dir: dir}}, members), logDir: dir}); err != nil {
		return got, err
	}
	r := rounds{system: s, limit: o.limit}
	for i := range o.kills {
		took, err := r.timeHang(ctx)
		if err != nil {
			return got, fmt.Errorf("round %d: %w", i+1, err)
		}
		got.failovers = append(got.failovers, took)
	}
	for _, burners := range burnersPerCore {
		log.Printf("%s: counting elections for %v with %d busy loops a core", s, o.period, burners)
		count, err := r.countElections(ctx, burners*runtime.NumCPU(), o.period)
		if err != nil {
			return got, err
		}
		got.elections = append(got.elections, count)
	}
	return got, nil
}

// timeHang stops the leader under busy writers, returns the time until the next write, and lets the victim continue.
func (r *rounds) timeHang(ctx context.Context) (time.Duration, error) {
	if _, _, err := r.system.awaitLeader(ctx); err != nil {
		return 0, err
	}
	defer r.keepWriting(ctx)()
	harness.Sleep(ctx, pause+rand.N(jitter))
	leader, _, err := r.system.awaitLeader(ctx)
	if err != nil {
		return 0, err
	}
	victim := r.system.processes()[leader]
	stopped := time.Now()
	if err := victim.Signal(syscall.SIGSTOP); err != nil {
		return 0, err
	}
	took := r.untilAcknowledged(ctx, leader, stopped)
	return took, errors.Join(victim.Signal(syscall.SIGCONT), ctx.Err())
}

// countElections returns how many Raft terms pass under busy writers and busy loops. No member fails meanwhile.
func (r *rounds) countElections(ctx context.Context, burners int, period time.Duration) (uint64, error) {
	_, first, err := r.system.awaitLeader(ctx)
	if err != nil {
		return 0, err
	}
	burning, err := daemons.Burn(burners)
	if err == nil {
		stopWriting := r.keepWriting(ctx)
		harness.Sleep(ctx, period)
		stopWriting()
	}
	if err := errors.Join(err, daemons.KillAll(burning), ctx.Err()); err != nil {
		return 0, err
	}
	_, last, err := r.system.awaitLeader(ctx)
	if err != nil {
		return 0, err
	}
	log.Printf("%s has gone from term %d to term %d", r.system, first, last)
	return last - first, nil
}

// keepWriting starts the busy writers, which go from member to member. They are only load, so their failures do not count.
func (r *rounds) keepWriting(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var writers sync.WaitGroup
	for writer := range busyWriters {
		prefix := r.newName()
		writers.Go(func() {
			for n := writer; ctx.Err() == nil; n++ {
				attempt, cancel := context.WithTimeout(ctx, busyTimeout)
				if r.system.write(attempt, n%members, fmt.Sprint(prefix, "-", n)) != nil {
					harness.Sleep(ctx, attemptInterval)
				}
				cancel()
			}
		})
	}
	return func() {
		cancel()
		writers.Wait()
	}
}
