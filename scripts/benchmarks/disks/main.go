// Command disks measures how a write and a failover depend on the time of a sync and on the round trip
// between the servers. It gives the same client to Shepherd, to etcd as shipped, and to etcd with short
// timeouts. With -wear it measures the bytes that a write costs a disk instead, and with -hang the
// failover from a hung leader and the needless elections under CPU load.
// cmd/docs/benchmarks.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// options are the command line.
type options struct {
	bin, etcd, dir    string
	syncs, roundTrips []time.Duration
	faults            []harness.Fault
	objects           []int
	kills             int
	limit, period     time.Duration
	hangSync          time.Duration
	wear, hang        bool
}

func main() {
	log.SetFlags(log.Ltime)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	o, err := parse(os.Args[1:])
	if err == nil {
		err = run(ctx, o)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "disks:", err)
		os.Exit(1)
	}
}

func parse(args []string) (o options, err error) {
	f := flag.NewFlagSet("disks", flag.ExitOnError)
	f.StringVar(&o.bin, "bin", "bin/shepherd", "path of the shepherd binary")
	f.StringVar(&o.etcd, "etcd", "", "path of etcd; empty leaves it out")
	f.StringVar(&o.dir, "dir", "/dev/shm", "directory for the data; on a disk, its own sync time adds to the delay")
	syncs := f.String("syncs", "1ms,10ms,50ms", "delays of each sync")
	roundTrips := f.String("round-trips", "20ms", "round trips between the servers, each with the first of -syncs; they need root, and empty leaves them out")
	f.IntVar(&o.kills, "n", 15, "leader kills for each system and each delay")
	f.DurationVar(&o.limit, "limit", 5*time.Second, "timeout of one write or failover")
	f.BoolVar(&o.wear, "wear", false, "measure the bytes that a write costs a disk; needs root")
	f.BoolVar(&o.hang, "hang", false, "measure the failover from a hung leader, and the elections under CPU load")
	faults := f.String("faults", "stop,cut", "how -hang silences the leader: stop (SIGSTOP), or cut (packets dropped; needs root)")
	objects := f.String("objects", "0,50000", "how many objects -hang stores before its first round")
	f.DurationVar(&o.hangSync, "sync", 0, "delay of each sync for -hang")
	f.DurationVar(&o.period, "for", 0, "how long -wear renews its Leases (default 3m), or -hang counts the elections under each load (default 1m)")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if !isGiven(f, "for") {
		o.period = time.Minute
		if o.wear {
			o.period = checkpointCycle
		}
	}
	if o.syncs, err = parseDurations(*syncs); err != nil {
		return o, fmt.Errorf("-syncs: %w", err)
	}
	if o.roundTrips, err = parseDurations(*roundTrips); err != nil {
		return o, fmt.Errorf("-round-trips: %w", err)
	}
	if o.objects, err = parseCounts(*objects); err != nil {
		return o, fmt.Errorf("-objects: %w", err)
	}
	for fault := range strings.SplitSeq(*faults, ",") {
		o.faults = append(o.faults, harness.Fault(fault))
	}
	switch {
	case slices.ContainsFunc(o.faults, func(fault harness.Fault) bool { return fault != harness.Stop && fault != harness.Cut }):
		return o, fmt.Errorf("-faults is %q: give stop, cut or both", *faults)
	case f.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q; see -help", f.Arg(0))
	case len(o.syncs) == 0:
		return o, errors.New("-syncs needs at least one delay, such as 10ms")
	case o.kills < 1 || o.limit <= 0:
		return o, errors.New("-n and -limit must be positive")
	case o.hangSync < 0:
		return o, errors.New("-sync must not be negative")
	case o.wear && o.hang:
		return o, errors.New("-wear and -hang are separate measurements: give one of them")
	case o.wear && o.period < renewInterval:
		return o, fmt.Errorf("-for must be at least %v, the interval of a Lease's renewals", renewInterval)
	case o.period <= 0:
		return o, errors.New("-for must be positive")
	}
	return o, refuseUnused(f, o)
}

func isGiven(f *flag.FlagSet, name string) (given bool) {
	f.Visit(func(other *flag.Flag) { given = given || other.Name == name })
	return given
}

// refuseUnused fails if a flag was given that the chosen measurement does not read.
func refuseUnused(f *flag.FlagSet, o options) (err error) {
	measurement, unused := "a run without -wear or -hang", []string{"for", "faults", "objects", "sync"}
	switch {
	case o.wear:
		measurement, unused = "-wear", []string{"syncs", "round-trips", "n", "limit", "faults", "objects", "sync"}
	case o.hang:
		measurement, unused = "-hang", []string{"syncs", "round-trips"}
	}
	f.Visit(func(given *flag.Flag) {
		if slices.Contains(unused, given.Name) {
			err = fmt.Errorf("%s does not use -%s: leave that flag out", measurement, given.Name)
		}
	})
	return err
}

func parseDurations(list string) (all []time.Duration, err error) {
	if list == "" {
		return nil, nil
	}
	for word := range strings.SplitSeq(list, ",") {
		d, err := time.ParseDuration(strings.TrimSpace(word))
		if err != nil || d < 0 {
			return nil, fmt.Errorf("%q is not a delay such as 10ms", word)
		}
		all = append(all, d)
	}
	return all, nil
}

func parseCounts(list string) (all []int, err error) {
	for word := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(word))
		if err != nil || n < 0 {
			return nil, fmt.Errorf("%q is not a number such as 50000", word)
		}
		all = append(all, n)
	}
	return all, nil
}

func run(ctx context.Context, o options) (err error) {
	if os.Geteuid() != 0 && o.wear {
		return errors.New("-wear needs root, to mount a file system for each server")
	}
	if os.Geteuid() != 0 && len(o.roundTrips) > 0 && !o.hang {
		log.Print("the round trips need root, and are left out")
		o.roundTrips = nil
	}
	if os.Geteuid() != 0 && o.hang && slices.Contains(o.faults, harness.Cut) {
		log.Print("dropping packets needs root, and is left out")
		o.faults = slices.DeleteFunc(o.faults, func(fault harness.Fault) bool { return fault == harness.Cut })
	}
	// A lab's machines start their programs in another directory.
	for _, path := range []*string{&o.bin, &o.etcd, &o.dir} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	if o.etcd == "" {
		log.Print("there is no -etcd, so only Shepherd is measured")
	} else {
		version, err := exec.CommandContext(ctx, o.etcd, "--version").Output()
		if err != nil {
			return fmt.Errorf("run -etcd %s: %w", o.etcd, err)
		}
		firstLine, _, _ := strings.Cut(string(version), "\n")
		fmt.Println(firstLine)
	}
	if o.dir, err = os.MkdirTemp(o.dir, "shepherd-disks-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	if o.wear {
		return compareWear(ctx, o)
	}
	if o.hang {
		return compareHangs(ctx, o)
	}
	return compareLatency(ctx, o)
}
