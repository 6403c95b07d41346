// Command overload measures three real servers beyond their capacity: goodput against offered load,
// elections, and the latency after the load. Each server runs in a cgroup with a small CPU quota, so
// that one machine can offer ten times what they take. With -watches it measures instead how one
// noisy namespace slows an administrator's writes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// bench is one run.
type bench struct {
	bin, dir                  string
	percent, clients, watches int
	multiples                 []float64
	length, timeout, rest     time.Duration
	http1                     bool
}

func main() {
	b := &bench{}
	flag.StringVar(&b.bin, "bin", "bin/shepherd", "path of the shepherd binary")
	flag.StringVar(&b.dir, "dir", "", "where the servers keep their data and logs (default: a temporary directory)")
	flag.IntVar(&b.percent, "cpu", 10, "CPU quota of each server, in percent of a core; 0 is none, and needs no root")
	flag.IntVar(&b.clients, "clients", 300, "number of clients, each with its own connection")
	flag.BoolVar(&b.http1, "http1", false, "use HTTP/1.1: a client skips the writes that are due while it waits, and reconnects after each timeout")
	multiples := flag.String("load", "1,2,5,10", "offered loads, as multiples of the capacity")
	flag.DurationVar(&b.length, "for", 15*time.Second, "duration of each load")
	flag.DurationVar(&b.timeout, "timeout", 3*time.Second, "time after which a client gives up a write")
	flag.DurationVar(&b.rest, "rest", 10*time.Second, "time between the last load and the measurement of the latency")
	flag.IntVar(&b.watches, "watches", 0, "measure an administrator's writes beside a tenant with so many watches and a hot loop")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	err := b.configure(*multiples)
	if err == nil {
		err = b.run(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "overload:", err)
		os.Exit(1)
	}
}

func (b *bench) configure(multiples string) error {
	if b.percent < 0 || b.watches < 0 || b.rest < 0 || b.clients < 1 || b.length <= 0 || b.timeout <= 0 {
		return errors.New("-clients, -for and -timeout must be positive, and no number may be negative; see -help")
	}
	for text := range strings.SplitSeq(multiples, ",") {
		m, err := strconv.ParseFloat(text, 64)
		if err != nil || !(m > 0 && m <= 1000) {
			return fmt.Errorf("-load: %q is not a number above 0 and up to 1000", text)
		}
		b.multiples = append(b.multiples, m)
	}
	return nil
}

func (b *bench) run(ctx context.Context) (err error) {
	if b.dir == "" {
		if b.dir, err = os.MkdirTemp("", "overload-"); err != nil {
			return err
		}
		defer os.RemoveAll(b.dir)
	} else if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return err
	}
	c := &cluster{}
	defer func() { err = errors.Join(err, c.stop()) }()
	if err := c.start(ctx, b.bin, b.dir, flag.Args()); err != nil {
		return err
	}
	if b.watches > 0 {
		return b.measureTenant(ctx, c)
	}
	return b.measureGoodput(ctx, c)
}
