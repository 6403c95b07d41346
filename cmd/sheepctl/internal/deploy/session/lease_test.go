package session

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/processid"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

// memoryLeases is one laptop's view of a Lease. Its clock is a year ahead.
type memoryLeases struct {
	*storedLease
	cut bool
}

type storedLease struct {
	mu      sync.Mutex
	lease   *coordinationv1.Lease
	version int
}

var errNoQuorum = errors.New("no quorum")

func (m *memoryLeases) setCut(cut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cut = cut
}

func (m *memoryLeases) read(context.Context) (*coordinationv1.Lease, time.Time, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cut {
		return nil, time.Time{}, errNoQuorum
	}
	return m.lease, time.Now().AddDate(1, 0, 0), nil
}

func (m *memoryLeases) write(_ context.Context, l *coordinationv1.Lease) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lease != nil && m.lease.ResourceVersion != l.ResourceVersion {
		return errors.New("conflict")
	}
	m.version++
	m.lease, l.ResourceVersion = l, fmt.Sprint(m.version)
	return nil
}

func (m *memoryLeases) remove(context.Context, *coordinationv1.Lease) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lease = nil
	return nil
}

func TestLease(t *testing.T) {
	type laptop struct {
		*lease
		*memoryLeases
	}
	quiet := func(string, ...any) {}
	acquire := func(t *testing.T, l laptop, want time.Duration) {
		t.Helper()
		began := time.Now()
		if err := l.acquire(t.Context(), quiet); err != nil || time.Since(began) != want {
			t.Fatalf("%s: acquired after %v: %v; want %v", l.holder, time.Since(began), err, want)
		}
	}
	wantHeld := func(t *testing.T, err error, holder string) {
		t.Helper()
		if !errors.As(err, &heldError{}) || !strings.Contains(err.Error(), holder+" holds the cluster's lease for `sheepctl cluster up`") {
			t.Errorf("got %v, want the holder %s", err, holder)
		}
	}
	stop := func(t *testing.T, release func() error) {
		t.Helper()
		if err := release(); err != nil {
			t.Error(err)
		}
	}
	for name, test := range map[string]func(t *testing.T, ann, bob laptop){
		"a running command keeps it": func(t *testing.T, ann, bob laptop) {
			acquire(t, ann, 0)
			release := ann.keep(t.Context())
			time.Sleep(time.Hour)
			wantHeld(t, bob.acquire(t.Context(), quiet), "ann")
			stop(t, release)
			acquire(t, laptop{&lease{store: bob.store, holder: "bob again"}, nil}, 0)
		},
		"it expires, and its old holder stops": func(t *testing.T, ann, bob laptop) {
			acquire(t, ann, 0)
			ann.setCut(true)
			release := ann.keep(t.Context())
			acquire(t, bob, leaseDuration)
			ann.setCut(false)
			time.Sleep(leaseRenewal + time.Second)
			wantHeld(t, ann.check(), "bob")
			stop(t, release)
			if got := holderOf(bob.storedLease.lease); got != "bob" {
				t.Errorf("holder = %q, want bob", got)
			}
		},
		"it is taken at once from an ended process of this computer": func(t *testing.T, ann, bob laptop) {
			prefix := strings.TrimSuffix(processid.Self(), strconv.Itoa(os.Getpid()))
			if prefix == "" {
				t.Skip("it needs /proc")
			}
			const unused = "2147483647" // above the kernel's limit
			acquire(t, ann, 0)
			ann.storedLease.lease.Annotations[processAnnotation] = prefix + unused
			acquire(t, bob, 0)
			bob.storedLease.lease.Annotations[processAnnotation] = "other/" + prefix + unused
			acquire(t, laptop{&lease{store: ann.store, holder: "ann again"}, nil}, leaseDuration)
		},
		"a repair takes it once the quorum is back": func(t *testing.T, ann, bob laptop) {
			ann.setCut(true)
			if err := ann.acquire(t.Context(), quiet); !errors.Is(err, errNoQuorum) {
				t.Fatalf("got %v, want %v", err, errNoQuorum)
			}
			defer stop(t, ann.keep(t.Context()))
			time.Sleep(time.Minute)
			ann.setCut(false)
			time.Sleep(leaseRenewal + time.Second)
			wantHeld(t, bob.acquire(t.Context(), quiet), "ann")
			if err := ann.check(); err != nil {
				t.Error(err)
			}
		},
		"a restore outlasts the lease in its backup": func(t *testing.T, ann, bob laptop) {
			acquire(t, bob, 0)
			saved := bob.storedLease.lease
			ann.operation = "restore"
			acquire(t, ann, leaseDuration)
			ann.storedLease.lease = saved
			release := ann.keep(t.Context())
			time.Sleep(2 * leaseDuration)
			if err := ann.check(); err != nil {
				t.Error(err)
			}
			stop(t, release)
			if got := holderOf(ann.storedLease.lease); got != "" {
				t.Errorf("holder = %q, want none", got)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stored := &storedLease{}
				newLaptop := func(holder string) laptop {
					view := &memoryLeases{storedLease: stored}
					return laptop{&lease{store: view, holder: holder, operation: "up"}, view}
				}
				test(t, newLaptop("ann"), newLaptop("bob"))
			})
		})
	}
}
