package eviction

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// withGuard runs the guard of a node. write lets time pass, in which each running pod adds MiB a second to its claim.
func withGuard(t *testing.T, test func(t *testing.T, n *testNode, write func(d time.Duration, a, b, others int64))) {
	synctest.Test(t, func(t *testing.T) {
		const step = 100 * time.Millisecond
		n := newTestNode()
		g, due := newWriterGuard(n.Manager), time.Now()
		test(t, n, func(d time.Duration, a, b, others int64) {
			for range d / step {
				if !time.Now().Before(due) {
					g.check(t.Context())
					due = time.Now().Add(g.interval())
				}
				time.Sleep(step)
				n.diskFree -= min(others/10, n.diskFree)
				for pod, rate := range map[*testPod]int64{n.a: a, n.b: b} {
					if !slices.Contains(n.killed, pod.Name) {
						written := min(rate/10, n.diskFree)
						pod.oversize += written
						n.diskFree -= written
					}
				}
			}
		})
	})
}

// The reserve is 5,000 MiB.
func TestWriterBeyondItsSizeLeavesSpace(t *testing.T) {
	for _, rate := range []int64{10, 100, 1000, 2000} {
		t.Run(fmt.Sprint(rate, " MiB a second"), func(t *testing.T) {
			withGuard(t, func(t *testing.T, n *testNode, write func(time.Duration, int64, int64, int64)) {
				n.b.oversize = 20_000 // for months
				write(2*time.Hour, rate, 0, 0)
				if got := strings.Join(n.evicted, ","); got != "a" || len(n.held) != 1 {
					t.Errorf("evicted %q and held %v, want only a", got, n.held)
				}
				if n.diskFree < 2500 || n.diskFree > 5000+rate {
					t.Errorf("%d MiB are free, want about the reserve", n.diskFree)
				}
				if reason := n.held["a"]; !strings.Contains(reason, "claim a uses") || !strings.Contains(reason, "sheepctl patch pvc a ") {
					t.Errorf("the reason lacks the claim or the remedy: %s", reason)
				}
			})
		})
	}
}

func TestClaimIsMeasuredAtItsStopAndAfterItsCleanup(t *testing.T) {
	withGuard(t, func(t *testing.T, n *testNode, write func(time.Duration, int64, int64, int64)) {
		var got []string
		n.cfg.Remeasure = func(claim types.NamespacedName) {
			got = append(got, fmt.Sprint(claim.Name, " ", n.pods()[claim.Name].oversize))
		}
		write(time.Hour, 100, 0, 0)
		want := []string{fmt.Sprint("a ", n.a.oversize), "a 0"}
		n.diskFree += n.a.oversize
		n.a.oversize = 0
		write(time.Minute, 0, 0, 0)
		if !slices.Equal(got, want) {
			t.Errorf("the measurements are %q, want %q", got, want)
		}
	})
}

func TestTwoWritersLeaveSpace(t *testing.T) {
	withGuard(t, func(t *testing.T, n *testNode, write func(time.Duration, int64, int64, int64)) {
		write(time.Hour, 100, 100, 0)
		if len(n.held) != 2 || n.diskFree < 2500 {
			t.Errorf("held %v with %d MiB free, want both with half of the reserve", n.held, n.diskFree)
		}
	})
}

func TestLargeClaimIsNotBlamedForOtherFiles(t *testing.T) {
	withGuard(t, func(t *testing.T, n *testNode, write func(time.Duration, int64, int64, int64)) {
		n.a.oversize = 20_000
		write(time.Hour, 10, 0, 500)
		if len(n.evicted) > 0 || n.diskFree > 0 {
			t.Errorf("evicted %q with %d MiB free, want none on a full disk", n.evicted, n.diskFree)
		}
	})
}

func TestDeletedVolumesGiveWayBeforeAWriterStops(t *testing.T) {
	withGuard(t, func(t *testing.T, n *testNode, write func(time.Duration, int64, int64, int64)) {
		n.deleted = []int64{10_000, 10_000}
		write(500*time.Second, 100, 0, 0)
		if len(n.evicted) > 0 || len(n.deleted) != 1 {
			t.Fatalf("evicted %q, and %d deleted volumes are left; want none and 1", n.evicted, len(n.deleted))
		}
		write(time.Hour, 100, 0, 0)
		if len(n.evicted) != 1 || len(n.deleted) > 0 {
			t.Errorf("evicted %q, and %d deleted volumes are left; want a and none", n.evicted, len(n.deleted))
		}
	})
}

// A writer of 1,000 MiB a second takes this disk's reserve in 50 ms. Each case runs with all phases of the guard's checks.
func TestFastWriterLeavesSpaceOnASmallDisk(t *testing.T) {
	for name, tt := range map[string]struct {
		free    int64
		deleted []int64
		// The writer writes for burst milliseconds, and then pauses.
		burst, pause int
	}{
		"an empty disk":       {free: 950, burst: 1},
		"a deleted volume":    {free: 850, deleted: []int64{100}, burst: 1},
		"two deleted volumes": {free: 830, deleted: []int64{60, 60}, burst: 1},
		"in bursts":           {free: 850, deleted: []int64{100}, burst: 120, pause: 150},
		"little is left":      {free: 90, burst: 1},
	} {
		t.Run(name, func(t *testing.T) {
			for start := 0; start < 300; start += 7 {
				synctest.Test(t, func(t *testing.T) {
					n := newTestNode()
					n.diskSize, n.diskFree, n.deleted = 1000, tt.free, slices.Clone(tt.deleted)
					ms, leastFree := -start, tt.free
					elapse := func(millis int) {
						for range millis {
							time.Sleep(time.Millisecond)
							isWriting := ms >= 0 && ms%(tt.burst+tt.pause) < tt.burst
							if isWriting && len(n.killed) == 0 && n.diskFree > 0 {
								n.a.oversize++
								n.diskFree--
							}
							leastFree = min(leastFree, n.diskFree)
							ms++
						}
					}
					n.beforeErasure = func() { elapse(100) }
					g := newWriterGuard(n.Manager)
					for ms < 5000 && len(n.killed) == 0 {
						g.check(t.Context())
						elapse(int(g.interval().Milliseconds()))
					}
					if len(n.killed) != 1 || leastFree < 25 {
						t.Fatalf("after a start at %d ms, killed %v, and only %d MiB were left; want a, and half of the reserve",
							start, n.killed, leastFree)
					}
				})
			}
		})
	}
}

func TestFailedErasureIsRetriedAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode()
		g := newWriterGuard(n.Manager)
		full := DiskSpace{Total: tree.Usage{Bytes: 1000 << 20}}
		g.restoreReserve(t.Context(), full) // it frees nothing
		n.deleted = []int64{100, 100}
		g.restoreReserve(t.Context(), full)
		if len(n.deleted) != 2 {
			t.Fatalf("%v are left during the pause, want both", n.deleted)
		}
		time.Sleep(idleInterval)
		g.restoreReserve(t.Context(), full)
		g.restoreReserve(t.Context(), full) // a success causes no pause
		if len(n.deleted) > 0 {
			t.Errorf("%v are left after the pause, want none", n.deleted)
		}
	})
}

func TestHoldEndsWithItsCause(t *testing.T) {
	for name, remedy := range map[string]func(*testNode){
		"the claim is within its size": func(n *testNode) { n.a.oversize = 0 },
		"the disk has room":            func(n *testNode) { n.diskFree += 6000 },
	} {
		withGuard(t, func(t *testing.T, n *testNode, write func(time.Duration, int64, int64, int64)) {
			write(time.Hour, 100, 0, 0)
			n.diskFree += 1000
			if write(time.Minute, 0, 0, 0); len(n.held) != 1 {
				t.Fatalf("%s: the hold has ended for a little room", name)
			}
			remedy(n)
			if write(time.Minute, 0, 0, 0); len(n.held) > 0 {
				t.Errorf("%s: the claim is still held", name)
			}
		})
	}
}
