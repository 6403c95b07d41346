package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const (
	// busyWriters is the number of clients that each send a write as soon as their last one has ended.
	busyWriters = 4
	// busyTimeout keeps a hung member from holding a busy writer.
	busyTimeout = 250 * time.Millisecond
	// outage is how long a victim stays silent. One that returned at once would only have paused, and Shepherd gives
	// more time to leaders after a pause.
	outage = time.Second

	fillWriters, maxFillFailures = 16, 1000
)

// burnersPerCore has the CPU loads under which elections are counted, in busy loops for each core.
var burnersPerCore = []int{4, 16, 64}

// silence is a way in which a leader falls silent, and the size of the store at the first round.
type silence struct {
	fault   harness.Fault // Stop or Cut
	objects int
}

func (c silence) String() string {
	fault := map[harness.Fault]string{harness.Stop: "SIGSTOP", harness.Cut: "packets dropped"}[c.fault]
	return fmt.Sprintf("%s, %d objects", fault, c.objects)
}

func (o options) silences() (all []silence) {
	for _, fault := range o.faults {
		for _, objects := range o.objects {
			all = append(all, silence{fault, objects})
		}
	}
	return all
}

// hangs is what short timeouts gain and cost in one system.
type hangs struct {
	failovers [][]time.Duration // for each silence
	elections []uint64          // for each of burnersPerCore
}

// compareHangs measures one cluster at a time. It prints what was measured, also after a failure.
func compareHangs(ctx context.Context, o options) error {
	var errs []error
	results := make([]hangs, len(o.systems()))
	for _, c := range o.silences() {
		for i, s := range o.systems() {
			var took []time.Duration
			errs = append(errs, withFilledCluster(ctx, o, s, c, func(r *rounds) (err error) {
				took, err = r.timeHangs(ctx, c.fault, o.kills)
				return err
			}))
			log.Printf("%s, %s: failovers, ms: %s", s, c, formatAll(took))
			results[i].failovers = append(results[i].failovers, took)
		}
	}
	// A new cluster has seen no delay yet, and the largest store has the longest pauses.
	largest := silence{harness.Stop, slices.Max(o.objects)}
	for i, s := range o.systems() {
		errs = append(errs, withFilledCluster(ctx, o, s, largest, func(r *rounds) (err error) {
			results[i].elections, err = r.countUnderEachLoad(ctx, o.period)
			return err
		}))
	}
	printHangs(o, results)
	return errors.Join(append(errs, ctx.Err())...)
}

func printHangs(o options, results []hangs) {
	fmt.Print("\n| to the next write, p50 / p95 / max, ms |")
	for _, c := range o.silences() {
		fmt.Printf(" %s |", c)
	}
	for _, burners := range burnersPerCore {
		fmt.Printf(" elections in %v with %d busy loops a core |", o.period, burners)
	}
	fmt.Printf("\n|---|%s\n", strings.Repeat("---|", len(o.silences())+len(burnersPerCore)))
	for i, s := range o.systems() {
		fmt.Println(results[i].row(s.String()))
	}
}

func (h hangs) row(system string) string {
	cells := []string{system}
	for _, took := range h.failovers {
		times := []string{format(stats.Median(took)), format(stats.Percentile(took, 95)), format(stats.Percentile(took, 100))}
		cells = append(cells, strings.Join(times, " / "))
	}
	for i := range burnersPerCore {
		cell := "-"
		if i < len(h.elections) {
			cell = fmt.Sprint(h.elections[i])
		}
		cells = append(cells, cell)
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

// withFilledCluster starts and fills a new cluster for a measurement. It does nothing after an interrupt.
func withFilledCluster(ctx context.Context, o options, s system, c silence, measure func(*rounds) error) error {
	if ctx.Err() != nil {
		return nil
	}
	needs := setup{slowSyncs: o.hangSync > 0, separate: c.fault == harness.Cut}
	err := withCluster(ctx, o, s, needs, func(r *rounds) error {
		if err := r.fill(ctx, c.objects); err != nil {
			return err
		}
		if needs.slowSyncs {
			r.disk.SetDelay(o.hangSync)
		}
		return measure(r)
	})
	if err != nil {
		return fmt.Errorf("%s, %s: %w", s, c, err)
	}
	return nil
}

// fill stores so many objects. Short timeouts cause elections under that load, so it allows some failures.
func (r *rounds) fill(ctx context.Context, objects int) error {
	var failures atomic.Int64
	writers, ctx := errgroup.WithContext(ctx)
	writers.SetLimit(fillWriters)
	for n := 0; n < objects && ctx.Err() == nil; n++ {
		writers.Go(func() error {
			for attempt := 0; ; attempt++ {
				limited, cancel := context.WithTimeout(ctx, r.limit)
				err := r.system.write(limited, n%members, fmt.Sprint("stored-", n, "-", attempt))
				cancel()
				if err == nil {
					return nil
				}
				if ctx.Err() != nil || failures.Add(1) > maxFillFailures {
					return fmt.Errorf("fill the store: %w", err)
				}
			}
		})
	}
	return writers.Wait()
}

// timeHangs returns the samples of the rounds that have ended.
func (r *rounds) timeHangs(ctx context.Context, fault harness.Fault, count int) (all []time.Duration, _ error) {
	for i := range count {
		took, err := r.timeHang(ctx, fault)
		if err != nil {
			return all, fmt.Errorf("round %d: %w", i+1, err)
		}
		all = append(all, took)
	}
	return all, nil
}

// timeHang silences the leader under busy writers, returns the time until the next write, and brings the victim back.
func (r *rounds) timeHang(ctx context.Context, fault harness.Fault) (time.Duration, error) {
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
	place := r.site.Places[leader]
	began := time.Now()
	if err := fault.Inject(victim, place); err != nil {
		return 0, err
	}
	took := r.untilAcknowledged(ctx, leader, began)
	harness.Sleep(ctx, outage-time.Since(began))
	return took, errors.Join(fault.Undo(victim, place), ctx.Err())
}

// countUnderEachLoad returns the counts of the loads that have ended.
func (r *rounds) countUnderEachLoad(ctx context.Context, period time.Duration) (counts []uint64, _ error) {
	for _, burners := range burnersPerCore {
		log.Printf("%s: counting elections for %v with %d busy loops a core", r.system, period, burners)
		count, err := r.countElections(ctx, burners*runtime.NumCPU(), period)
		if err != nil {
			return counts, err
		}
		counts = append(counts, count)
	}
	return counts, nil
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
