package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
)

const (
	valueSize  = 1350 // makes objects of 1.5 KB
	listed     = 10_000
	stored     = 30_000
	watching   = 100
	events     = 1_500 // to each watcher in a round
	phaseBound = 3 * time.Minute
	wholeBound = 20 * time.Minute
)

// creations are how many objects so many clients create in a round.
var creations = []struct{ clients, count int }{{1, 300}, {16, 1000}, {64, 2000}}

// side is one of two API servers that are measured side by side.
type side struct {
	*service
	*processes
}

// measure is what came out of one kind of work in each round, of both sides.
type measure struct {
	name  string
	rates [2][]float64 // a second
	cpu   [2][]float64 // processor time of all servers for one, in milliseconds
}

// beside measures this project's API beside Kubernetes' own API machinery. Both run
// all the time and take turns with the work: a second of somebody else's load on the
// machine cannot help one of them.
type beside struct {
	sides    [2]side
	watchers [2][]*watcher
	rounds   int
	measures []*measure
}

func runBeside(bin, etcdProgram, server, dir string, rounds int, extra []string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), wholeBound)
	defer cancel()
	ours := &shipped{program: bin, extra: extra}
	theirs := &machinery{etcd: etcd{program: etcdProgram}, server: server}
	defer func() { err = errors.Join(err, ours.stop(), theirs.stop()) }()
	for i, p := range []interface {
		begin(ctx context.Context, dir string) error
	}{ours, theirs} {
		dir := filepath.Join(dir, strconv.Itoa(i))
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		if err := p.begin(ctx, dir); err != nil {
			return err
		}
	}
	b := &beside{rounds: rounds, sides: [2]side{
		{&service{url: ours.urls[1], collection: "/api/v1/namespaces/default/configmaps", apiVersion: "v1", kind: "ConfigMap", tls: ours.tls}, &ours.processes},
		{&service{url: theirs.url, collection: "/apis/wardle.example.com/v1alpha1/namespaces/default/flunders", apiVersion: "wardle.example.com/v1alpha1", kind: "Flunder", tls: theirs.tls}, &theirs.processes},
	}}
	return b.run(ctx)
}

func (b *beside) run(ctx context.Context) error {
	for _, s := range b.sides {
		if err := s.connect(ctx, 64); err != nil {
			return fmt.Errorf("%s: %w", s.kind, err)
		}
	}
	for range b.rounds {
		for _, c := range creations {
			err := b.take(fmt.Sprintf("creates, %d clients", c.clients), c.count, func(i int) error { return b.sides[i].create(c.clients, c.count) })
			if err != nil {
				return err
			}
		}
	}
	if err := b.fill(listed); err != nil {
		return err
	}
	if err := b.lists(ctx); err != nil {
		return err
	}
	if err := b.fill(stored - b.rounds*events); err != nil {
		return err
	}
	for i, s := range b.sides {
		var err error
		if b.watchers[i], err = s.watch(ctx, watching); err != nil {
			return fmt.Errorf("%s: %w", s.kind, err)
		}
	}
	for range b.rounds {
		if err := b.take(fmt.Sprintf("events to %d watchers", watching), watching*events, func(i int) error { return b.events(ctx, i) }); err != nil {
			return err
		}
	}
	return b.print()
}

// take lets both sides do the same work, in another order each round.
func (b *beside) take(name string, count int, work func(side int) error) error {
	i := slices.IndexFunc(b.measures, func(m *measure) bool { return m.name == name })
	if i < 0 {
		i = len(b.measures)
		b.measures = append(b.measures, &measure{name: name})
	}
	m := b.measures[i]
	first := len(m.rates[0]) % 2
	for _, i := range []int{first, 1 - first} {
		before, err := b.sides[i].cpu()
		if err != nil {
			return err
		}
		start := time.Now()
		if err := work(i); err != nil {
			return fmt.Errorf("%s, %s: %w", name, b.sides[i].kind, err)
		}
		elapsed := time.Since(start)
		after, err := b.sides[i].cpu()
		if err != nil {
			return err
		}
		rate, cpu := float64(count)/elapsed.Seconds(), float64((after-before).Microseconds())/1000/float64(count)
		m.rates[i], m.cpu[i] = append(m.rates[i], rate), append(m.cpu[i], cpu)
		fmt.Fprintf(os.Stderr, "%s, %s: %.1f/s, %.3g ms CPU\n", name, b.sides[i].kind, rate, cpu)
	}
	return nil
}

// fill creates what both lack to have so many objects.
func (b *beside) fill(total int) error {
	for _, s := range b.sides {
		if missing := total - s.created; missing > 0 {
			if err := s.create(64, missing); err != nil {
				return fmt.Errorf("%s: %w", s.kind, err)
			}
		}
	}
	return nil
}

func (b *beside) lists(ctx context.Context) error {
	const times = 3
	for range b.rounds {
		for _, query := range []string{"", "?resourceVersion=0"} {
			err := b.take(fmt.Sprintf("lists of %d %s", listed, query), times, func(i int) error {
				s := b.sides[i]
				c := newClient(s.tls)
				defer c.CloseIdleConnections()
				for range times {
					if err := s.list(ctx, c, query); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// events creates objects until each watcher has seen them all.
func (b *beside) events(ctx context.Context, side int) error {
	errs := make(chan error, watching+1)
	for _, w := range b.watchers[side] {
		go func() { errs <- w.see(ctx, events) }()
	}
	errs <- b.sides[side].create(64, events)
	for range watching + 1 {
		if err := <-errs; err != nil {
			return err
		}
	}
	return nil
}

// print prints all, and the memory while the watches are open.
func (b *beside) print() error {
	fmt.Printf("Objects of 1.5 KB in JSON, %d rounds in turn. This project: three servers, accessed through a follower.\n", b.rounds)
	fmt.Println("Kubernetes' API machinery: one server on three members of etcd. CPU: of all servers, ms for one.")
	fmt.Println("\n| | this project | Kubernetes' | times | CPU | all rounds |")
	fmt.Println("|---|---|---|---|---|---|")
	for _, m := range b.measures {
		var times []float64 // of each round: others load the machine more in one than in another
		for i, rate := range m.rates[0] {
			times = append(times, rate/m.rates[1][i])
		}
		fmt.Printf("| %s, a second | %s | %s | %.1f | %.3g / %.3g | %s / %s |\n", m.name, short(stats.Median(m.rates[0])), short(stats.Median(m.rates[1])), stats.Median(times),
			stats.Median(m.cpu[0]), stats.Median(m.cpu[1]), short(m.rates[0]...), short(m.rates[1]...))
	}
	return b.memory()
}

func (b *beside) memory() error {
	var each [2][]int
	var sums [2]int
	for i, s := range b.sides {
		var err error
		if each[i], err = s.memory(); err != nil {
			return err
		}
		for _, size := range each[i] {
			sums[i] += size
		}
	}
	fmt.Printf("| memory with %d objects and %d watchers, MB | %d | %d | %.2f | - | %d / %d |\n",
		stored, watching, sums[0], sums[1], float64(sums[0])/float64(sums[1]), each[0], each[1])
	fmt.Printf("\nWatches that a server has cut off: %d / %d.\n", cuts(b.watchers[0]), cuts(b.watchers[1]))
	return nil
}

func cuts(all []*watcher) (sum int) {
	for _, w := range all {
		sum += w.cut
	}
	return sum
}

// short writes rates: with a decimal only where it says something.
func short(rates ...float64) string {
	var all []string
	for _, r := range rates {
		decimals := 0
		if r < 50 {
			decimals = 1
		}
		all = append(all, strconv.FormatFloat(r, 'f', decimals, 64))
	}
	return strings.Join(all, " ")
}
