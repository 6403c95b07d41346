package runtime

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// BootTime is the time since the machine was started, suspension included: no
// wall clock's jump changes it.
func BootTime() (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0, fmt.Errorf("clock: %w", err)
	}
	return time.Duration(ts.Nano()), nil
}

var errLeaseExpired = errors.New("the pod's fencing lease expired before its sandbox was ready")

// checkFirstLease explains a shim that died while it started. The kernel kills it without a message
// when its lease expires.
func (p *pod) checkFirstLease() error {
	c := &p.record.Config
	now, err := BootTime()
	if err == nil && c.Lease > 0 && now >= c.LeaseFrom+c.Lease {
		return errLeaseExpired
	}
	return err
}

// Renew begins the leases of all pods anew, as of a time that BootTime gave. A pod whose
// lease has run out is dead, and stays so. It does not wait for the shims: one that does
// not answer ends with its lease.
func (r *Runtime) Renew(from time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	for _, p := range r.pods {
		lease := p.record.Config.Lease
		for _, l := range p.shims {
			if !l.leased {
				continue
			}
			r.work.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), lease)
				defer cancel()
				if _, err := l.client.call(ctx, shim.TypeRenew, shim.RenewRequest{Until: from + lease}); err != nil && !errors.Is(err, errShimGone) {
					r.log.Warn("cannot renew a pod's fencing lease", "pod", p.uid(), "error", err)
				}
			})
		}
	}
}

// Lease is the shortest one of all pods, 0 if none has any.
func (r *Runtime) Lease() (shortest time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.pods {
		if lease := p.record.Config.Lease; lease > 0 && (shortest == 0 || lease < shortest) {
			shortest = lease
		}
	}
	return shortest
}
