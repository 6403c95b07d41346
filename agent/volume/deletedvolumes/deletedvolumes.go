// Package deletedvolumes makes the volumes of deleted claims give way when their disk needs the space, oldest first.
//
// It only deletes PersistentVolumes, on the condition that they are unchanged. So a volume that an operator has just
// taken back stays, and the data goes the way of any other deleted volume. Without a server, nothing is erased.
package deletedvolumes

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/replica"
)

const (
	// urgentTimeout limits one measurement or one request in Release, because a pod may be filling the disk meanwhile.
	urgentTimeout = time.Second
	// measureTimeout limits all measurements of Usage.
	measureTimeout = 20 * time.Second
	// eraseTimeout is how long the space of a volume that is being erased counts as free.
	eraseTimeout = time.Minute
	pollInterval = 100 * time.Millisecond
)

// Store is a directory that has a subdirectory for each of its volumes.
type Store struct {
	Dir     string
	Volumes func() []*corev1.PersistentVolume
}

// Config configures a Reclaimer.
type Config struct {
	NodeName string
	Stores   []Store
	// Delete deletes a PersistentVolume, and fails if that has changed.
	Delete func(context.Context, *corev1.PersistentVolume) error
	// Event records an event about the Node.
	Event  func(ref corev1.ObjectReference, kind, reason, message string)
	Logger hclog.Logger
}

// Reclaimer erases the node's deleted volumes on demand. It is safe for concurrent use. A nil one erases none.
type Reclaimer struct {
	cfg Config

	mu sync.Mutex
	// erasing has the volumes that Release has deleted, and whose data may still be there.
	erasing map[types.UID]erasure
}

type erasure struct {
	store string
	used  tree.Usage
	since time.Time
}

// candidate is a deleted volume on the disk that lacks room.
type candidate struct {
	*corev1.PersistentVolume
	store string
}

func (c candidate) dir() string { return filepath.Join(c.store, c.Name) }

// New returns a Reclaimer.
func New(cfg Config) *Reclaimer { return &Reclaimer{cfg: cfg, erasing: map[types.UID]erasure{}} }

// candidates returns the deleted volumes on the disk of dir, oldest first.
func (r *Reclaimer) candidates(dir string) (all []candidate) {
	for _, store := range r.cfg.Stores {
		for _, v := range store.Volumes() {
			if c := (candidate{v, store.Dir}); deletedvolume.Is(v) && staging.SharesDisk(c.dir(), dir) {
				all = append(all, c)
			}
		}
	}
	slices.SortFunc(all, func(a, b candidate) int { return deletedvolume.OldestFirst(a.PersistentVolume, b.PersistentVolume) })
	return all
}

// Usage returns what deleted volumes take of the disk of dir. It counts too little if they cannot be measured in time.
func (r *Reclaimer) Usage(ctx context.Context, dir string) (sum tree.Usage) {
	if r == nil {
		return sum
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	for _, c := range r.candidates(dir) {
		used, err := tree.Measure(ctx, c.dir())
		if err != nil {
			r.cfg.Logger.Debug("the usage of a deleted volume is incomplete", "volume", c.Name, "error", err)
		}
		sum = sum.Add(used)
	}
	return sum
}

// Release deletes volumes until the disk of dir will gain what it needs, or none is left. It returns that gain, which
// includes the volumes that are being erased already. It does not wait for the erasure.
func (r *Reclaimer) Release(ctx context.Context, dir string, need tree.Usage) (gain tree.Usage) {
	if r == nil || need == (tree.Usage{}) {
		return gain
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	gain = r.pendingLocked(dir)
	for _, c := range r.candidates(dir) {
		if covers(gain, need) {
			break
		}
		if _, isDeleted := r.erasing[c.UID]; isDeleted {
			continue // the cache has not seen that yet
		}
		used := r.estimate(ctx, c, need)
		if used == (tree.Usage{}) {
			continue // its directory is missing, or is a disk of its own
		}
		if err := r.erase(ctx, c); err != nil {
			r.cfg.Logger.Warn("cannot erase a deleted volume to free disk space", "volume", c.Name, "error", err)
			break // a newer one must not go in its place
		}
		r.erasing[c.UID] = erasure{c.store, used, time.Now()}
		gain = gain.Add(used)
	}
	return gain
}

// estimate takes a volume that is too large for a quick measurement for enough. The next call sees what it has freed.
func (r *Reclaimer) estimate(ctx context.Context, c candidate, need tree.Usage) tree.Usage {
	ctx, cancel := context.WithTimeout(ctx, urgentTimeout)
	defer cancel()
	used, err := tree.Measure(ctx, c.dir())
	if err != nil {
		return used.Add(need)
	}
	return used
}

func (r *Reclaimer) erase(ctx context.Context, c candidate) error {
	ctx, cancel := context.WithTimeout(ctx, urgentTimeout)
	defer cancel()
	if err := r.cfg.Delete(ctx, c.PersistentVolume); err != nil {
		return err
	}
	r.cfg.Logger.Warn("erasing a deleted volume to free disk space", "volume", c.Name)
	node := corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: r.cfg.NodeName, UID: types.UID(r.cfg.NodeName)}
	r.cfg.Event(node, corev1.EventTypeWarning, deletedvolume.ReasonErased,
		fmt.Sprintf("Erasing %s, because its disk needs the space", deletedvolume.Describe(c.PersistentVolume)))
	return nil
}

// pendingLocked forgets the erasures that have ended, and returns what the others will free on the disk of dir.
func (r *Reclaimer) pendingLocked(dir string) (sum tree.Usage) {
	hasData := map[types.UID]bool{}
	for _, store := range r.cfg.Stores {
		for _, v := range store.Volumes() {
			hasData[v.UID] = !r.hasErasedCopy(v)
		}
	}
	maps.DeleteFunc(r.erasing, func(uid types.UID, e erasure) bool {
		return !hasData[uid] || time.Since(e.since) > eraseTimeout
	})
	for _, e := range r.erasing {
		if staging.SharesDisk(e.store, dir) {
			sum = sum.Add(e.used)
		}
	}
	return sum
}

// hasErasedCopy reports whether a replicated volume only waits for its other node.
func (r *Reclaimer) hasErasedCopy(v *corev1.PersistentVolume) bool {
	record, err := replica.Of(v)
	own := record.On(r.cfg.NodeName)
	return err == nil && own != nil && own.Erased
}

// MakeSpace erases volumes until the disk of dir can spare size, and waits for that. It erases none if all of them
// would not be enough. The caller's own check then refuses what does not fit.
func (r *Reclaimer) MakeSpace(ctx context.Context, dir string, size tree.Usage) {
	if r == nil {
		return
	}
	need := r.lack(dir, size)
	if need == (tree.Usage{}) {
		return
	}
	r.mu.Lock()
	pending := r.pendingLocked(dir)
	r.mu.Unlock()
	if !covers(pending.Add(r.Usage(ctx, dir)), need) {
		return
	}
	for r.Release(ctx, dir, need) != (tree.Usage{}) && loop.Sleep(ctx, pollInterval) {
		need = r.lack(dir, size)
	}
}

// lack returns by how much size exceeds what the disk can spare. It is zero if that is unknown.
func (r *Reclaimer) lack(dir string, size tree.Usage) tree.Usage {
	spare, err := staging.Spare(dir)
	if err != nil {
		r.cfg.Logger.Warn("cannot check whether deleted volumes must give way", "error", err)
		return tree.Usage{}
	}
	return tree.Usage{Bytes: max(size.Bytes-spare.Bytes, 0), Files: max(size.Files-spare.Files, 0)}
}

func covers(gain, need tree.Usage) bool { return gain.Bytes >= need.Bytes && gain.Files >= need.Files }
