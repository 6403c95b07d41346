package diskowner

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// Store has kept data.
type Store struct {
	// Dir is one of Config.Dirs.
	Dir string
	// List may be slow. No two calls of it run at once.
	List func(context.Context) ([]diskspace.Kept, error)
	// Erase returns what it has freed, or will free. It skips what is no longer kept.
	Erase func(context.Context, []diskspace.Kept) (tree.Usage, error)
	// IsErasing reports whether data that Erase has counted is still there. It is nil if Erase waits for that.
	IsErasing func() bool
	// FollowsChanges lists it again after each kick of Config.Changed.
	FollowsChanges bool
}

// inventory has the last list of a Store. It is safe for concurrent use.
type inventory struct {
	Store
	logger  hclog.Logger
	kick    chan struct{}
	listing chan struct{} // capacity 1: held during List

	mu         sync.Mutex
	kept       []diskspace.Kept
	listed     time.Time
	listFailed bool
	// erasures counts the calls of Erase, so that a list from before one is not used after it.
	erasures int
	// After a failed erasure, the disk's loop does without this store until retryAt.
	retry   loop.Backoff
	retryAt time.Time
}

func newInventory(s Store, logger hclog.Logger) *inventory {
	return &inventory{
		Store: s, logger: logger, kick: make(chan struct{}, 1), listing: make(chan struct{}, 1),
		retry: loop.Backoff{Base: 2 * time.Second, Limit: 30 * time.Second},
	}
}

func (s *inventory) refresh(ctx context.Context) {
	select {
	case s.listing <- struct{}{}:
		defer func() { <-s.listing }()
	case <-ctx.Done():
		return
	}
	for isCurrent := false; !isCurrent; {
		s.mu.Lock()
		before := s.erasures
		s.mu.Unlock()
		began := time.Now()
		kept, err := s.List(ctx)
		if ctx.Err() != nil {
			return
		}
		s.mu.Lock()
		if err != nil && !s.listFailed {
			s.logger.Warn("cannot list kept data, so it does not count as free space", "dir", s.Dir, "error", err)
		}
		if isCurrent = s.erasures == before; isCurrent {
			s.kept, s.listed, s.listFailed = kept, began, err != nil
		}
		s.mu.Unlock()
	}
}

func (s *inventory) isPaused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.retryAt)
}

// keptIn returns the lists of some stores, with the present ages.
func keptIn(stores []*inventory) (all []diskspace.Kept) {
	for _, s := range stores {
		s.mu.Lock()
		for _, k := range s.kept {
			k.Age += time.Since(s.listed)
			all = append(all, k)
		}
		s.mu.Unlock()
	}
	return all
}

func isIn(list []diskspace.Kept, k diskspace.Kept) bool {
	return slices.ContainsFunc(list, func(other diskspace.Kept) bool { return other.Kind == k.Kind && other.Name == k.Name })
}

// erase erases this store's part of a plan. It fails if that frees nothing, because the plan would then be made again.
func (s *inventory) erase(ctx context.Context, planned []diskspace.Kept) (freed tree.Usage, ok bool) {
	listed := keptIn([]*inventory{s})
	own := slices.DeleteFunc(slices.Clone(planned), func(k diskspace.Kept) bool { return !isIn(listed, k) })
	if len(own) == 0 {
		return freed, true
	}
	freed, err := s.Erase(ctx, own)
	defer loop.Kick(s.kick)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.erasures++
	if err == nil && freed != (tree.Usage{}) {
		s.kept = slices.DeleteFunc(slices.Clone(s.kept), func(k diskspace.Kept) bool { return isIn(own, k) })
		s.retry.Reset()
		s.retryAt = time.Time{}
		return freed, true
	}
	if err != nil && ctx.Err() == nil {
		s.logger.Log(s.retry.Level(), "cannot erase kept data to free disk space, retrying", "dir", s.Dir, "error", err)
	}
	s.retryAt = time.Now().Add(s.retry.Next())
	return freed, false
}
