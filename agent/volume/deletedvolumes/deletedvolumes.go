// Package deletedvolumes lists the volumes of deleted claims for the owner of their disk, and erases those that it chooses.
//
// It only deletes PersistentVolumes, on the condition that they are unchanged. So a volume that an operator has just
// taken back stays, and the data goes the way of any other deleted volume. Without a server, nothing is erased.
package deletedvolumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// deleteTimeout is short, because a stop of a pod may be waiting for the outcome.
const deleteTimeout = 3 * time.Second

// Config configures a Store.
type Config struct {
	NodeName string
	// Dir has a subdirectory for each of the Volumes.
	Dir     string
	Volumes func() []*corev1.PersistentVolume
	// Delete deletes a PersistentVolume, and fails if that has changed.
	Delete func(context.Context, *corev1.PersistentVolume) error
	// Event records an event about the Node.
	Event  func(ref corev1.ObjectReference, kind, reason, message string)
	Now    func() time.Time // the cluster's time
	Logger hclog.Logger
}

// Store has the deleted volumes of one directory. It is safe for concurrent use, but no two calls of List may run at once.
type Store struct {
	cfg Config
	// sizes belongs to List. A kept volume does not change, so it is walked once.
	sizes map[retention]tree.Usage

	mu sync.Mutex
	// erasing has the volumes that Erase has deleted, and whose data may still be there.
	erasing map[types.UID]bool
}

// retention tells a volume's deletions apart, because a claim may have used it in between.
type retention struct {
	uid   types.UID
	since int64
}

// New returns a Store.
func New(cfg Config) *Store { return &Store{cfg: cfg, erasing: map[types.UID]bool{}} }

// kept returns the volumes that may be erased, oldest first.
func (s *Store) kept() []*corev1.PersistentVolume {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := slices.DeleteFunc(slices.Clone(s.cfg.Volumes()), func(v *corev1.PersistentVolume) bool {
		return !deletedvolume.Is(v) || s.erasing[v.UID] // the cache may not have seen the deletion yet
	})
	slices.SortFunc(kept, deletedvolume.OldestFirst)
	return kept
}

// List returns the deleted volumes that take space on the disk of the directory.
func (s *Store) List(ctx context.Context) (list []diskspace.Kept, err error) {
	sizes, now := map[retention]tree.Usage{}, s.cfg.Now()
	for _, v := range s.kept() {
		dir, since := filepath.Join(s.cfg.Dir, v.Name), deletedvolume.Since(v)
		if !disks.Same(dir, s.cfg.Dir) {
			continue
		}
		key := retention{v.UID, since.Unix()}
		size, known := s.sizes[key]
		if !known {
			if size, err = tree.Measure(ctx, dir); ctx.Err() != nil {
				return nil, ctx.Err()
			} else if err != nil {
				s.cfg.Logger.Debug("the usage of a deleted volume is incomplete", "volume", v.Name, "error", err)
			}
		}
		if size == (tree.Usage{}) {
			continue // its directory is missing or empty
		}
		sizes[key] = size
		list = append(list, diskspace.Kept{
			Kind: diskspace.Volume, Name: v.Name, Size: size, Age: max(now.Sub(since), 0), UsedFor: usedFor(v),
		})
	}
	s.sizes = sizes
	return list, nil
}

// usedFor takes data that a move, a conversion or a restore has brought for old, because it is older than its volume.
func usedFor(v *corev1.PersistentVolume) time.Duration {
	used := deletedvolume.Since(v).Sub(v.CreationTimestamp.Time)
	if v.Annotations[volumemove.AnnotationOrigin] != "" {
		return max(used, deletedvolume.Retention)
	}
	return used
}

// Erase deletes volumes that List has returned, and returns what that will free. It does not wait for the erasure.
func (s *Store) Erase(ctx context.Context, planned []diskspace.Kept) (gain tree.Usage, err error) {
	kept := s.kept()
	var volumes []*corev1.PersistentVolume
	for _, k := range planned {
		i := slices.IndexFunc(kept, func(v *corev1.PersistentVolume) bool { return v.Name == k.Name })
		if i < 0 {
			return gain, nil // it was taken back or deleted, and the others alone would not help
		}
		volumes = append(volumes, kept[i])
	}
	for i, v := range volumes {
		if err := s.erase(ctx, v); err != nil {
			return gain, fmt.Errorf("delete volume %s: %w", v.Name, err)
		}
		gain = gain.Add(planned[i].Size)
	}
	return gain, nil
}

func (s *Store) erase(ctx context.Context, v *corev1.PersistentVolume) error {
	ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	if err := s.cfg.Delete(ctx, v); err != nil {
		return err
	}
	s.mu.Lock()
	s.erasing[v.UID] = true
	s.mu.Unlock()
	s.cfg.Logger.Warn("erasing a deleted volume to free disk space", "volume", v.Name)
	node := corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: s.cfg.NodeName, UID: types.UID(s.cfg.NodeName)}
	s.cfg.Event(node, corev1.EventTypeWarning, deletedvolume.ReasonErased,
		fmt.Sprintf("Erasing %s, because its disk needs the space", deletedvolume.Describe(v)))
	return nil
}

// IsErasing reports whether the data of a volume that Erase has deleted may still be there.
func (s *Store) IsErasing() bool {
	hasData := map[types.UID]bool{}
	for _, v := range s.cfg.Volumes() {
		hasData[v.UID] = !s.hasErasedCopy(v)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.erasing, func(uid types.UID, _ bool) bool { return !hasData[uid] })
	if len(s.erasing) > 0 {
		return true
	}
	entries, err := os.ReadDir(s.cfg.Dir) // a large tree outlasts its volume
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Debug("cannot check whether an erasure has ended", "error", err)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return tree.IsAside(e.Name()) })
}

// hasErasedCopy reports whether a replicated volume only waits for its other node.
func (s *Store) hasErasedCopy(v *corev1.PersistentVolume) bool {
	record, err := replica.Of(v)
	own := record.On(s.cfg.NodeName)
	return err == nil && own != nil && own.Erased
}
