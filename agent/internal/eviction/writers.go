package eviction

import (
	"context"
	"fmt"
	"maps"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// At this many bytes a second, a writer would fill the disk between two checks.
	fastestWriter = 4 << 30
	// These are the shortest intervals, without local volumes and with some.
	idleInterval, urgentInterval = time.Second, 20 * time.Millisecond
	// rateHalfLife is how fast the guard forgets a burst. One check misses a writer that pauses, or that an erasure hides.
	rateHalfLife = time.Second
	// stopTime is how long it may take to find and stop a writer. The guard looks that far ahead.
	stopTime = 300 * time.Millisecond
	// A disk with this many times its reserve is not nearly full, however fast it fills.
	ampleReserves = 5
)

// writerGuard stops the pods that fill the disk of the local volumes through a claim that is beyond its size.
//
// An eviction frees nothing of a claim, so the guard must act while the disk still has room for the others. It has
// its own loop, which runs more often as the disk fills. It then holds the claim, so that the pod's successor waits.
//
// A claim may have been too large for months. So the guard notes each claim's excess when twice the reserve is left,
// and stops only one that has since taken more than is left now, and still grows.
type writerGuard struct {
	*Manager

	// These are of the last check. rate is the recent peak of the bytes that the disk loses in a second.
	checked time.Time
	free    int64
	rate    float64

	// watch is nil while the disk has ample room, and no claim is held.
	watch *claimWatch
	// held has the free bytes at which each held claim is let go.
	held map[types.NamespacedName]int64
	// nextErasure is when restoreReserve tries again.
	nextErasure time.Time
}

// claimWatch has the first and the latest measurement of the claims, each with the bytes that were free.
type claimWatch struct {
	first, latest         oversizeClaims
	firstFree, latestFree int64
	measured              time.Time
}

func newWriterGuard(m *Manager) *writerGuard {
	return &writerGuard{Manager: m, held: map[types.NamespacedName]int64{}}
}

func (g *writerGuard) run(ctx context.Context) {
	for wait := time.Duration(0); loop.Sleep(ctx, wait); wait = g.interval() {
		loop.Guard(g.logger, "claim writers", func() { g.check(ctx) })
	}
}

func (g *writerGuard) interval() time.Duration {
	least := urgentInterval
	if !g.cfg.LocalVolumes.Any() {
		least = idleInterval
	}
	untilFull := time.Duration(g.free/(fastestWriter/1000)) * time.Millisecond
	return min(max(untilFull, least), DiskInterval)
}

func (g *writerGuard) check(ctx context.Context) {
	space, err := g.cfg.DiskSpace()
	if err != nil {
		return // the diskMonitor reports that
	}
	if own, elsewhere := g.otherDisk(g.cfg.LocalVolumeDir); elsewhere { // no other monitor looks at that disk
		space = own
		g.restoreReserve(ctx, space)
	}
	free, reserve := space.Free.Bytes, space.Total.Bytes/diskReserve
	soon := g.project(free)
	if soon >= 2*reserve && len(g.held) == 0 {
		g.watch = nil
		return
	}
	if free >= ampleReserves*reserve {
		soon = max(soon, reserve)
	}
	writers := g.findWriters(ctx, free, soon, reserve)
	g.endHolds(free)
	if len(writers) == 0 {
		return
	}
	need := tree.Usage{Bytes: reserve - soon}
	canAwaitErasure := soon >= reserve/2 // it begins with a request to a server
	if !canAwaitErasure {
		g.stopAll(ctx, writers, reserve)
	}
	gain := g.cfg.DeletedVolumes.Release(ctx, g.cfg.LocalVolumeDir, need)
	if canAwaitErasure && gain.Bytes < need.Bytes {
		g.stopAll(ctx, writers, reserve)
	}
}

// restoreReserve erases deleted volumes on the local volumes' own disk. If that fails or is not enough, it pauses,
// because a nearly full disk is checked many times a second.
func (g *writerGuard) restoreReserve(ctx context.Context, space DiskSpace) {
	if time.Now().Before(g.nextErasure) {
		return
	}
	need := space.shortfall()
	gain := g.cfg.DeletedVolumes.Release(ctx, g.cfg.LocalVolumeDir, need)
	if gain.Bytes < need.Bytes || gain.Files < need.Files {
		g.nextErasure = time.Now().Add(idleInterval)
	}
}

// stopAll stops the writers, and holds their claims until the disk has gained its reserve.
func (g *writerGuard) stopAll(ctx context.Context, writers oversizeClaims, reserve int64) {
	for claim, excess := range writers {
		g.stop(ctx, claim, excess)
		g.remeasure(claim)
		g.held[claim] = max(g.free, reserve) + reserve
		g.watch.first[claim] = excess // a pod that comes to clean up may stay
	}
}

// project returns the bytes that will be free after stopTime, if the disk goes on filling as it does.
func (g *writerGuard) project(free int64) int64 {
	taken := max(g.free-free, 0)
	elapsed := max(time.Since(g.checked), urgentInterval).Seconds()
	remembered := g.rate * math.Exp2(-elapsed/rateHalfLife.Seconds())
	g.rate = max(float64(taken)/elapsed, remembered)
	g.checked, g.free = time.Now(), free
	return max(free-int64(g.rate*stopTime.Seconds()), 0)
}

// findWriters measures the claims if that is due, and returns those that fill a nearly full disk.
func (g *writerGuard) findWriters(ctx context.Context, free, soon, reserve int64) oversizeClaims {
	if g.watch == nil {
		first := g.claims.read(ctx, measureCooldown)
		g.watch = &claimWatch{first: oversizeClaims{}, latest: first, firstFree: free, latestFree: free, measured: time.Now()}
		maps.Copy(g.watch.first, first)
		return nil
	}
	w, isNearlyFull := g.watch, soon < reserve
	w.latestFree = max(w.latestFree, free)
	before := w.latest
	switch {
	case isNearlyFull && w.latestFree-free > free/20: // it fills
		w.latest = g.claims.read(ctx, 1)
	case (isNearlyFull || len(g.held) > 0) && time.Since(w.measured) >= DiskInterval:
		w.latest = g.claims.read(ctx, measureCooldown)
	default:
		return nil
	}
	w.latestFree, w.measured = free, time.Now()
	writers := oversizeClaims{}
	for claim, excess := range w.latest {
		if excess.Bytes < w.first[claim].Bytes { // it was cleaned up, or enlarged
			w.first[claim] = excess
		}
		// A claim that has taken little is not at fault, even if others have left less than that.
		hasTakenMuch := excess.Bytes-w.first[claim].Bytes >= max(soon, w.firstFree/10)
		grows := excess.Bytes > before[claim].Bytes
		if isNearlyFull && hasTakenMuch && grows {
			writers[claim] = excess
		}
	}
	maps.DeleteFunc(w.first, func(claim types.NamespacedName, _ localvolume.Excess) bool { return w.latest[claim].Bytes == 0 })
	return writers
}

// endHolds lets the pods of a claim start when it is within its size, or the disk has gained room.
func (g *writerGuard) endHolds(free int64) {
	for claim, enough := range g.held {
		if free >= enough || g.watch.latest[claim].Bytes == 0 {
			delete(g.held, claim)
			g.cfg.Volumes.HoldClaim(claim, "")
			g.remeasure(claim)
		}
	}
}

// remeasure updates the usage that the node reports for a claim which was filled or cleaned up.
// The API admits a larger size by that figure, and `doctor` shows it.
func (g *writerGuard) remeasure(claim types.NamespacedName) {
	if g.cfg.Remeasure != nil {
		g.cfg.Remeasure(claim)
	}
}

// stop gives no grace period, because a fast writer would take the rest of the disk in it.
func (g *writerGuard) stop(ctx context.Context, claim types.NamespacedName, excess localvolume.Excess) {
	message := fmt.Sprintf("the node's disk is nearly full, and claim %s uses %s more than its size. %s",
		claim.Name, bytesText(excess.Bytes), remedyFor(claim, excess, g.free))
	g.cfg.Volumes.HoldClaim(claim, message)
	for uid, pod := range g.candidates() {
		if !mayWrite(pod, claim) {
			continue
		}
		g.evict(signalDisk, pod, message)
		if err := g.cfg.Runtime.KillPod(ctx, uid); err != nil {
			g.logger.Warn("cannot kill a pod that fills the disk", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
	}
}

// remedyFor offers a size that leaves most of the free space to the others, because nothing stops a claim within its size.
func remedyFor(claim types.NamespacedName, excess localvolume.Excess, free int64) string {
	const mebibyte = 1 << 20
	size := (excess.Size+excess.Bytes+free/4)/mebibyte + 1
	return fmt.Sprintf("Its pods start again when you have freed space on the disk, deleted files in %s, or raised its size: "+
		"`%s`", excess.Dir, wire.GrowClaimCommand(claim.Namespace, claim.Name, fmt.Sprint(size, "Mi")))
}

func mayWrite(pod *corev1.Pod, claim types.NamespacedName) bool {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if pod.Namespace == claim.Namespace && volume.ClaimName(pod, v) == claim.Name && volume.MayWrite(pod, v) {
			return true
		}
	}
	return false
}
