package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/delay"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// setup is what a measurement needs of a cluster's site.
type setup struct {
	slowSyncs bool          // the rounds get a disk, whose delay is zero at first
	separate  bool          // each member has a machine
	roundTrip time.Duration // between the members; the client is close to all of them
}

// withCluster starts a new cluster for a measurement, and removes it afterwards.
func withCluster(ctx context.Context, o options, s system, needs setup, measure func(*rounds) error) (err error) {
	dir, err := os.MkdirTemp(o.dir, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	r := &rounds{system: s, site: harness.NewSite(dir, members), limit: o.limit}
	if needs.slowSyncs {
		if r.disk, err = delay.NewDisk(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.disk.Close()) }()
		r.site.Change = r.disk.Wrap
	}
	defer func() { err = stop(s, r.site, err) }()
	if needs.separate || needs.roundTrip > 0 {
		if err := r.site.Separate(); err != nil {
			return err
		}
	}
	if needs.roundTrip > 0 {
		var distant []*machines.Machine
		for _, place := range r.site.Places {
			distant = append(distant, place.Machine)
		}
		network, errNetwork := delay.NewNetwork(needs.roundTrip, distant...)
		if errNetwork != nil {
			return errNetwork
		}
		// The members end first, so that no packet is in flight.
		defer func() { err = errors.Join(err, daemons.KillAll(s.processes()), network.Close()) }()
	}
	if err := s.start(ctx, r.site); err != nil {
		return err
	}
	return measure(r)
}

// stop kills a cluster, and removes its site. After a failure, it shows the ends of the members' logs.
func stop(s system, at *harness.Site, failure error) error {
	if failure != nil && !errors.Is(failure, context.Canceled) {
		for _, member := range s.processes() {
			log.Printf("%s ends with:\n%s", member.Log, member.Tail(10))
		}
	}
	return errors.Join(failure, at.Close(s.processes()))
}
