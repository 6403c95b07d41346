package deletedpods

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// expire removes old records. It also removes those of existing pods that this agent has never seen.
func (s *Store) expire() {
	now := s.cfg.Now()
	var paths, expired []string
	s.mu.Lock()
	for uid, e := range s.deleted {
		if e.age(now) > maxAge {
			delete(s.deleted, uid)
			expired = append(expired, uid)
		}
	}
	for uid, p := range s.live {
		if p.version == "" && time.Since(s.began) > maxAge {
			delete(s.live, uid)
			paths = append(paths, s.livePath(uid))
		}
	}
	s.mu.Unlock()
	s.remove(paths...)
	s.removeDeleted(expired)
}

func (s *Store) removeDeleted(uids []string) {
	for _, uid := range uids {
		s.removeLogs(uid)
		s.remove(s.path(uid))
	}
}

// Kept returns all that Release could free, for the owner of the disk.
func (s *Store) Kept(context.Context) ([]diskspace.Kept, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.deleted) == 0 {
		return nil, nil
	}
	all := diskspace.Kept{Kind: diskspace.Logs}
	for _, e := range s.deleted {
		all.Size = all.Size.Add(tree.Usage{Bytes: e.size + e.LogBytes, Files: 1})
	}
	return []diskspace.Kept{all}, nil
}

// Release removes log files, and then records, to free disk space, and returns about how much it has freed.
func (s *Store) Release(need tree.Usage) tree.Usage {
	if need == (tree.Usage{}) {
		return tree.Usage{}
	}
	freed := s.shrinkLogs(s.limitFor(need, logCharge))
	need.Bytes = max(need.Bytes-freed.Bytes, 0)
	if need != (tree.Usage{}) {
		freed = freed.Add(s.shrink(s.limitFor(need, (*entry).charge)))
	}
	if freed.Files > 0 {
		s.cfg.Logger.Info("the output of deleted pods was removed to free disk space", "bytes", freed.Bytes)
	}
	return freed
}

// limitFor returns how much may stay if the disk is to get what it needs.
func (s *Store) limitFor(need tree.Usage, size func(*entry) int64) (limit int64) {
	if need.Files > 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.deleted {
		limit += size(e)
	}
	return max(limit-need.Bytes, 0)
}

// shrink removes records, with their log files, until the rest is charged at most limit bytes.
func (s *Store) shrink(limit int64) (freed tree.Usage) {
	var uids []string
	s.mu.Lock()
	for _, e := range surplus(slices.Collect(maps.Values(s.deleted)), limit, (*entry).charge) {
		delete(s.deleted, e.UID)
		s.noteDroppedLocked(e.record)
		uids = append(uids, e.UID)
		freed = freed.Add(tree.Usage{Bytes: e.size + e.LogBytes, Files: 1})
	}
	s.mu.Unlock()
	s.removeDeleted(uids)
	return freed
}

// surplus chooses what must go for the rest to fit into limit, by max-min fairness: each time from
// the namespace that has the most, and there from the workload that has the most. A workload loses
// its oldest pod, and keeps those that failed the longest.
func surplus(entries []*entry, limit int64, size func(*entry) int64) (chosen []*entry) {
	var total int64
	for _, e := range entries {
		total += size(e)
	}
	if total <= limit {
		return nil
	}
	if limit == 0 {
		return entries
	}
	slices.SortFunc(entries, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Deleted.Compare(b.Deleted), cmp.Compare(a.UID, b.UID))
	})
	namespaces := map[string]*share{}
	for _, e := range entries {
		namespace := charge(namespaces, e.Namespace, e, size(e))
		workload := charge(namespace.workloads, e.Workload(), e, size(e))
		workload.entries = append(workload.entries, e)
	}
	for total > limit {
		namespace := largest(namespaces)
		workload := largest(namespace.workloads)
		e := workload.entries[0]
		workload.entries = workload.entries[1:]
		total, namespace.bytes, workload.bytes = total-size(e), namespace.bytes-size(e), workload.bytes-size(e)
		chosen = append(chosen, e)
	}
	return chosen
}

func rank(e *entry) int {
	if e.Failed {
		return 1
	}
	return 0
}

// share is what a namespace or one of its workloads has.
type share struct {
	bytes     int64
	oldest    time.Time
	workloads map[string]*share // of a namespace
	entries   []*entry          // of a workload, in the order of their removal
}

func charge(shares map[string]*share, name string, e *entry, bytes int64) *share {
	s := shares[name]
	if s == nil {
		s = &share{oldest: e.Deleted, workloads: map[string]*share{}}
		shares[name] = s
	}
	s.bytes += bytes
	return s
}

// largest prefers the older of equal shares, or many single pods would displace the newest at random.
func largest(shares map[string]*share) (most *share) {
	for _, s := range shares {
		if most == nil || s.bytes > most.bytes || s.bytes == most.bytes && s.oldest.Before(most.oldest) {
			most = s
		}
	}
	return most
}
