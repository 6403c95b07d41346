package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/delay"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// condition is a disk and a network.
type condition struct{ sync, roundTrip time.Duration }

func (c condition) String() string {
	text := fmt.Sprintf("syncs of %g ms", millis(c.sync))
	if c.roundTrip > 0 {
		text += fmt.Sprintf(", round trip of %g ms", millis(c.roundTrip))
	}
	return text
}

func (o options) conditions() (all []condition) {
	for _, sync := range o.syncs {
		all = append(all, condition{sync: sync})
	}
	for _, roundTrip := range o.roundTrips {
		all = append(all, condition{o.syncs[0], roundTrip})
	}
	return all
}

// compareLatency measures each system under each condition, one cluster at a time. It prints what was
// measured, also after a failure.
func compareLatency(ctx context.Context, o options) error {
	t := table{conditions: o.conditions(), limit: o.limit, kills: o.kills}
	var errs []error
	for column, c := range t.conditions {
		for _, s := range o.systems() {
			if ctx.Err() != nil {
				break
			}
			got, err := measure(ctx, o, s, c)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s, %s: %w", s, c, err))
			}
			log.Printf("%s, %s: failovers, ms: %s", s, c, formatAll(got.failovers))
			t.add(s.String(), column, got)
		}
	}
	fmt.Print(t)
	return errors.Join(append(errs, ctx.Err())...)
}

// measure starts a new cluster, and runs the rounds on it.
func measure(ctx context.Context, o options, s system, c condition) (_ samples, err error) {
	dir, err := os.MkdirTemp(o.dir, "")
	if err != nil {
		return samples{}, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	disk, err := delay.NewDisk()
	if err != nil {
		return samples{}, err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()

	at := site{places: slices.Repeat([]harness.Place{{Dir: dir}}, members), logDir: dir, change: disk.Wrap}
	if c.roundTrip > 0 {
		var remove func() error
		if remove, err = at.spread(c.roundTrip); err != nil {
			return samples{}, err
		}
		defer func() { err = errors.Join(err, remove()) }()
	}

	defer func() { err = stop(s, err) }()
	if err := s.start(ctx, at); err != nil {
		return samples{}, err
	}
	r := rounds{system: s, disk: disk, sync: c.sync, limit: o.limit}
	err = r.run(ctx, o.kills)
	return r.samples, err
}

// separate gives each member a machine, and the client another one. The caller closes the lab.
func (at *site) separate() (*machines.Lab, error) {
	lab, err := machines.New()
	if err != nil {
		return nil, err
	}
	if at.desk, err = lab.Add("desk", 100); err != nil {
		return nil, errors.Join(err, lab.Close())
	}
	for i := range at.places {
		if at.places[i].Machine, err = lab.Add(fmt.Sprint("m", i), byte(i+1)); err != nil {
			return nil, errors.Join(err, lab.Close())
		}
	}
	return lab, nil
}

// spread gives each member a machine, a round trip away from the others. The client is close to all of them.
func (at *site) spread(roundTrip time.Duration) (remove func() error, err error) {
	lab, err := at.separate()
	if err != nil {
		return nil, err
	}
	var distant []*machines.Machine
	for _, place := range at.places {
		distant = append(distant, place.Machine)
	}
	network, err := delay.NewNetwork(roundTrip, distant...)
	if err != nil {
		return nil, errors.Join(err, lab.Close())
	}
	return func() error { return errors.Join(network.Close(), lab.Close()) }, nil
}

// stop kills a cluster. After a failure, it shows the ends of the members' logs.
func stop(s system, failure error) error {
	if failure != nil && !errors.Is(failure, context.Canceled) {
		for _, member := range s.processes() {
			log.Printf("%s ends with:\n%s", member.Log, member.Tail(10))
		}
	}
	return errors.Join(failure, daemons.KillAll(s.processes()))
}
