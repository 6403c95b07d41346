package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/internal/delay"
)

const (
	// pause lets a cluster finish its background work before a single write or a kill.
	pause = 300 * time.Millisecond
	// jitter is added to the pause at random, so that a kill falls anywhere between two of etcd's heartbeats.
	jitter = 100 * time.Millisecond
	// seriesLength is how many writes follow the single one, each as soon as the last is acknowledged.
	seriesLength = 40
	// attemptInterval is the time between two new writes during a failover.
	attemptInterval = 10 * time.Millisecond
	// maxTimeouts ends the rounds of a system that does not work under a condition.
	maxTimeouts = 3
	// never is the sample of a write or failover that failed or timed out.
	never = time.Duration(math.MaxInt64)
)

// samples are the times of one system under one condition.
type samples struct {
	single, series, failovers []time.Duration
}

// rounds is the client, which is the same for all systems.
type rounds struct {
	system      system
	site        *harness.Site
	disk        *delay.Disk // nil if no sync is delayed
	sync, limit time.Duration

	samples
	names, timeouts int
}

func (r *rounds) run(ctx context.Context, count int) error {
	for i := 0; i < count && r.timeouts < maxTimeouts; i++ {
		if err := r.round(ctx); err != nil {
			return fmt.Errorf("round %d: %w", i+1, err)
		}
	}
	return nil
}

// round times some writes, and then a failover. Syncs are not delayed while the victim comes back.
func (r *rounds) round(ctx context.Context) error {
	leader, _, err := r.system.awaitLeader(ctx)
	if err != nil {
		return err
	}
	r.disk.SetDelay(r.sync)
	harness.Sleep(ctx, pause)
	r.timeWrites(ctx, leader)
	harness.Sleep(ctx, pause+rand.N(jitter))

	// Short timeouts on slow disks cause elections, so there may be another leader now, or none.
	search, cancel := context.WithTimeout(ctx, r.limit)
	leader, _, err = r.system.awaitLeader(search)
	cancel()
	took := never
	if err != nil {
		log.Printf("%s has no leader to kill: %v", r.system, err)
	} else if took, err = r.timeFailover(ctx, leader); err != nil {
		return err
	}
	r.record(ctx, &r.failovers, took)

	r.disk.SetDelay(0)
	return ctx.Err()
}

// record drops a sample that an interrupt has cut short.
func (r *rounds) record(ctx context.Context, list *[]time.Duration, took time.Duration) {
	if ctx.Err() != nil {
		return
	}
	if took == never {
		r.timeouts++
	}
	*list = append(*list, took)
}

func (r *rounds) newName() string {
	r.names++
	return fmt.Sprint("write-", r.names)
}

// timeWrites sends a single write and then a series to the leader. It stops at the first that fails.
func (r *rounds) timeWrites(ctx context.Context, leader int) {
	list := &r.single
	for range 1 + seriesLength {
		attempt, cancel := context.WithTimeout(ctx, r.limit)
		began := time.Now()
		err := r.system.write(attempt, leader, r.newName())
		took := time.Since(began)
		cancel()
		if err != nil {
			log.Printf("a write to %s has failed: %v", r.system, err)
			r.record(ctx, list, never)
			return
		}
		r.record(ctx, list, took)
		list = &r.series
	}
}

// timeFailover kills the leader, returns the time until the next write, and starts the victim again.
func (r *rounds) timeFailover(ctx context.Context, leader int) (time.Duration, error) {
	victim := r.system.processes()[leader]
	place := r.site.Places[leader]
	killed := time.Now()
	if err := harness.Kill.Inject(victim, place); err != nil {
		return 0, err
	}
	took := r.untilAcknowledged(ctx, leader, killed)
	r.disk.SetDelay(0)
	return took, harness.Kill.Undo(victim, place)
}

// untilAcknowledged sends new writes to the survivors in turn, and returns the time until the first
// acknowledgement. It neither waits for a write nor cancels one, so no timeout of the client is in the result:
// etcd loses a write that was forwarded to the dead leader, and reports that only after seconds.
func (r *rounds) untilAcknowledged(ctx context.Context, victim int, since time.Time) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer cancel()
	first := make(chan time.Duration, 1)
	tick := time.NewTicker(attemptInterval)
	defer tick.Stop()
	for n := 0; ; n++ {
		survivor := (victim + 1 + n%(members-1)) % members
		name := r.newName()
		attempts.Go(func() {
			if r.system.write(ctx, survivor, name) != nil {
				return // that is expected until there is a leader
			}
			select {
			case first <- time.Since(since):
			default:
			}
		})
		select {
		case took := <-first:
			return took
		case <-ctx.Done():
			log.Printf("%s has taken no write after the fault: %v", r.system, ctx.Err())
			return never
		case <-tick.C:
		}
	}
}
