package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"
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
			var got samples
			err := withCluster(ctx, o, s, setup{slowSyncs: true, roundTrip: c.roundTrip}, func(r *rounds) error {
				r.sync = c.sync
				err := r.run(ctx, o.kills)
				got = r.samples
				return err
			})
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
