package eviction

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
)

// oversizeClaims has the claims that are beyond their size.
type oversizeClaims = map[types.NamespacedName]localvolume.Excess

// claimMeter shares the walks of the local volumes between the monitors. It is safe for concurrent use.
type claimMeter struct {
	volumes LocalVolumes

	mu     sync.Mutex
	latest oversizeClaims
	ended  time.Time
	took   time.Duration
}

// read measures again, unless the last walk has ended less than cooldown times its own duration ago.
func (c *claimMeter) read(ctx context.Context, cooldown time.Duration) oversizeClaims {
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); began.Sub(c.ended) >= cooldown*c.took {
		ctx, cancel := context.WithTimeout(ctx, measureTimeout)
		defer cancel()
		c.latest = c.volumes.Oversize(ctx)
		c.ended, c.took = time.Now(), time.Since(began)
	}
	return c.latest
}

// claimsAtFault reports whether persistent volumes beyond their size have filled the disk.
func (d *diskMonitor) claimsAtFault(ctx context.Context, shortfall tree.Usage) bool {
	if shortfall.Bytes == 0 || d.OnOtherDisk(d.cfg.LocalVolumeDir) {
		d.atShortage = nil
		return false
	}
	if d.atShortage == nil {
		d.atShortage = map[string]int64{}
		for uid, used := range d.usage {
			d.atShortage[uid] = used.all.Bytes
		}
	}
	var sum int64
	for _, excess := range d.claims.read(ctx, measureCooldown) {
		sum += excess.Bytes
	}
	return sum >= shortfall.Bytes
}

// podsGrow reports whether ephemeral storage is at fault as well, beside a claim that may have been too large for
// months: a pod has as much as the disk's reserve, or has taken a fifth of that during the shortage.
func (d *diskMonitor) podsGrow(pods map[string]*corev1.Pod, space DiskSpace) bool {
	reserve := space.Total.Bytes / diskReserve
	for uid, used := range d.usage {
		if pods[uid] != nil && (used.all.Bytes >= reserve || used.all.Bytes-d.atShortage[uid] >= reserve/5) {
			return true
		}
	}
	return false
}
