package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// outcome is what became of the writes of one load. It is safe for concurrent use.
type outcome struct {
	timeout time.Duration

	mu               sync.Mutex
	good             latencies
	timedOut, failed int
	failure          error // the latest
}

func (o *outcome) record(took time.Duration, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case took >= o.timeout:
		o.timedOut++
	case err == nil:
		o.good = append(o.good, took)
	default:
		o.failed, o.failure = o.failed+1, err
	}
}

// measureGoodput prints a row for each load. Goodput is the rate of writes that were acknowledged
// before their client gave up.
func (b *bench) measureGoodput(ctx context.Context, c *cluster) error {
	clients := make([]*client, b.clients)
	for i := range clients {
		clients[i] = newClient(c.Servers[i%numServers].Address, c.tls, b.http1)
		if _, err := clients[i].do(ctx, http.MethodGet, "/version", ""); err != nil {
			return err
		}
	}
	if err := c.limit(b.percent); err != nil {
		return err
	}
	before, err := c.admin.probe(ctx)
	if err != nil {
		return err
	}
	term, err := c.term(ctx)
	if err != nil {
		return err
	}
	capacity := b.capacity(ctx, clients)
	if capacity == 0 {
		return errors.New("no write succeeded; raise -cpu")
	}
	fmt.Printf("%d%% of a core for each server, %d clients, timeout %v: capacity %.0f writes/s, term %d\n\n", b.percent, b.clients, b.timeout, capacity, term)
	fmt.Println("| load | offered/s | goodput/s | of the peak | p50 / p90, ms | timed out | failed | term |\n|---|---|---|---|---|---|---|---|")
	peak := capacity
	var failure error
	for _, multiple := range b.multiples {
		o := b.offer(ctx, clients, multiple*capacity)
		if term, err = c.term(ctx); err != nil {
			return err
		}
		goodput := float64(len(o.good)) / b.length.Seconds()
		peak = max(peak, goodput)
		fmt.Printf("| %gx | %.0f | %.0f | %.0f%% | %v | %d | %d | %d |\n", multiple, multiple*capacity, goodput, 100*goodput/peak, o.good, o.timedOut, o.failed, term)
		if o.failure != nil {
			failure = o.failure
		}
	}
	if failure != nil {
		fmt.Println("\nlast failure:", failure)
	}
	harness.Sleep(ctx, b.rest)
	after, err := c.admin.probe(ctx)
	if err != nil {
		return err
	}
	if term, err = c.term(ctx); err != nil {
		return err
	}
	fmt.Printf("\nlatency of a write, p50 / p90, ms: %v before, and %v from %v after the load; term %d\n", before, after, b.rest, term)
	return nil
}

// capacity is the rate of writes that 48 clients get, if each waits for its response.
func (b *bench) capacity(ctx context.Context, clients []*client) float64 {
	var acknowledged atomic.Int64
	var writers sync.WaitGroup
	began := time.Now()
	for i := range 48 {
		writers.Go(func() {
			for ctx.Err() == nil && time.Since(began) < b.length/2 {
				if clients[i%len(clients)].write(ctx, "default") == nil {
					acknowledged.Add(1)
				}
			}
		})
	}
	writers.Wait()
	return float64(acknowledged.Load()) / time.Since(began).Seconds()
}

// offer starts writes as a Poisson process, whatever becomes of the earlier ones. The writes of the
// first timeout do not count: until then, the queues are still filling. Nor do those of the last
// one, which would find the servers idle.
func (b *bench) offer(ctx context.Context, clients []*client, rate float64) *outcome {
	var writes sync.WaitGroup
	o, began := &outcome{timeout: b.timeout}, time.Now()
	for due := time.Duration(0); due < b.length+2*b.timeout && ctx.Err() == nil; due += time.Duration(rand.ExpFloat64() / rate * float64(time.Second)) {
		start, counted := began.Add(due), due >= b.timeout && due < b.timeout+b.length
		time.Sleep(time.Until(start))
		c := clients[rand.N(len(clients))]
		if b.http1 && c.busy.Swap(true) {
			continue
		}
		writes.Go(func() {
			defer c.busy.Store(false)
			ctx, cancel := context.WithDeadline(ctx, start.Add(b.timeout))
			defer cancel()
			if err := c.write(ctx, "default"); counted {
				o.record(time.Since(start), err)
			}
		})
	}
	writes.Wait()
	return o
}
