package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

const (
	// leaseCount Leases are renewed every renewInterval, which is the default of Kubernetes' leader election.
	leaseCount    = 6
	renewInterval = 2 * time.Second
	// warmUp is how many renewals come first. A write costs a page for each level of a B-tree, and a new tree has too few levels.
	warmUp = 2000
	// checkpointCycle is a little more than the renewals need to fill half of a server's journal, which bbolt then gets.
	// A shorter measurement has too much of bbolt's share, or none of it.
	checkpointCycle = 3 * time.Minute
)

// wear gives the same Leases to Shepherd and etcd. Both run at the same time, which changes no count of bytes.
type wear struct {
	ours   *shepherd
	theirs *etcd // nil if there is none

	sites    map[system]*harness.Site
	leases   []*coordinationv1.Lease
	renewals int
}

func compareWear(ctx context.Context, o options) (err error) {
	w := &wear{ours: &shepherd{program: o.bin}, sites: map[system]*harness.Site{}}
	if o.etcd != "" {
		w.theirs = &etcd{name: "etcd, as shipped", program: o.etcd}
	}
	defer func() { err = w.stop(err) }()
	for _, s := range w.systems() {
		if err := w.start(ctx, s, o.dir); err != nil {
			return fmt.Errorf("start %s: %w", s, err)
		}
	}
	for i := range leaseCount {
		w.leases = append(w.leases, &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("operator-", i)},
			Spec:       coordinationv1.LeaseSpec{HolderIdentity: new(rand.Text()), LeaseDurationSeconds: new(int32(15))},
		})
	}
	for range warmUp {
		if err := w.renewNext(ctx); err != nil {
			return err
		}
	}
	return w.measure(ctx, o.period)
}

func (w *wear) systems() []system {
	if w.theirs == nil {
		return []system{w.ours}
	}
	return []system{w.ours, w.theirs}
}

// start gives each member a file system of its own. The logs are elsewhere.
func (w *wear) start(ctx context.Context, s system, dir string) error {
	own, err := os.MkdirTemp(dir, "")
	if err != nil {
		return err
	}
	at := harness.NewSite(own, members)
	w.sites[s] = at
	if err := at.MountDisks(); err != nil {
		return err
	}
	return s.start(ctx, at)
}

func (w *wear) stop(failure error) error {
	for s, at := range w.sites {
		failure = stop(s, at, failure)
	}
	return failure
}

// renewNext renews one Lease in Shepherd, and gives etcd the same bytes.
func (w *wear) renewNext(ctx context.Context) error {
	i := w.renewals % leaseCount
	w.renewals++
	lease, err := w.ours.renew(ctx, w.leases[i])
	if err != nil {
		return fmt.Errorf("renew a Lease: %w", err)
	}
	w.leases[i] = lease
	if w.theirs == nil {
		return nil
	}
	value, err := lease.Marshal()
	if err != nil {
		return err
	}
	return w.theirs.client.Put(ctx, 0, "/registry/leases/default/"+lease.Name, value)
}

// measure renews the Leases at their usual rate, and prints the bytes that a disk gets meanwhile.
func (w *wear) measure(ctx context.Context, duration time.Duration) error {
	const interval = renewInterval / leaseCount
	harness.Sleep(ctx, interval) // etcd commits the last of the warm-up later
	before, err := w.written()
	if err != nil {
		return err
	}
	count := int(duration / interval)
	for range count {
		next := time.Now().Add(interval)
		if err := w.renewNext(ctx); err != nil {
			return err
		}
		if !harness.Sleep(ctx, time.Until(next)) {
			return ctx.Err()
		}
	}
	after, err := w.written()
	if err != nil {
		return err
	}
	fmt.Printf("%d renewals of Leases of %d bytes\n\n", count, w.leases[0].Size())
	fmt.Printf("| one server | KB for each write | GB a day for %d Leases |\n|---|---|---|\n", leaseCount)
	for _, s := range w.systems() {
		perWrite := float64(after[s]-before[s]) / float64(count)
		fmt.Printf("| %s | %.0f | %.1f |\n", s, perWrite/1e3, perWrite*float64(24*time.Hour/interval)/1e9)
	}
	return nil
}

// written returns the bytes that a member's disk has got so far, as the mean of each system.
func (w *wear) written() (map[system]int64, error) {
	means := map[system]int64{}
	for s, at := range w.sites {
		for _, place := range at.Places {
			bytes, err := place.Disk.Written()
			if err != nil {
				return nil, err
			}
			means[s] += bytes / members
		}
	}
	return means, nil
}
