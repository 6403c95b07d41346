package diskowner

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// settleTime is how long a file system may take to show the space of removed files.
	settleTime = 5 * time.Second
	// eraseTimeout is the longest that the space of an erasure counts as free before it is.
	eraseTimeout = 5 * time.Minute
)

// disk is what the loop of a file system shares with the requests for its space. It is safe for concurrent use.
type disk struct {
	*Owner
	dir string
	// turn is held from a decision to the end of its erasure, so that no two erasures cover one need. Its capacity is 1.
	turn chan struct{}

	// isHolding is diskspace.Disk's HoldsAny. The disk's loop sets it.
	isHolding atomic.Bool

	pendingMu sync.Mutex
	pending   erasure
}

// erasure is space that was given up, and is not free yet.
type erasure struct {
	// amount is what it frees, and goal is the free space afterwards.
	amount, goal tree.Usage
	// seen is when a store last had a part of it.
	began, seen time.Time
}

func (d *disk) inventories() []*inventory {
	return slices.DeleteFunc(slices.Clone(d.stores), func(s *inventory) bool { return d.home(s.Dir) != d })
}

func (d *disk) users() []User {
	return slices.DeleteFunc(d.cfg.Users(), func(u User) bool { return d.home(u.Dir) != d })
}

// input returns the part of a decision's input that a request needs too.
func (d *disk) input(stores []*inventory) (diskspace.Disk, error) {
	space, err := d.cfg.Measure(d.dir)
	if err != nil {
		return diskspace.Disk{}, err
	}
	hasServer := d == d.disks[0] && d.cfg.HasServer != nil && d.cfg.HasServer()
	return diskspace.Disk{
		Space: space, HasServer: hasServer, HoldsAny: d.isHolding.Load(), Erasing: d.erasing(space.Free),
		Kept: keptIn(stores), Images: d.cfg.Images,
	}, nil
}

// erasing returns what the erasures in flight will still free.
func (d *disk) erasing(free tree.Usage) tree.Usage {
	d.pendingMu.Lock()
	defer d.pendingMu.Unlock()
	p := &d.pending
	if p.amount == (tree.Usage{}) {
		return tree.Usage{}
	}
	if slices.ContainsFunc(d.inventories(), func(s *inventory) bool { return s.IsErasing != nil && s.IsErasing() }) {
		p.seen = time.Now()
	}
	// What has come back stays counted, whoever takes it again.
	missing := diskspace.Excess(p.goal, free)
	p.amount = tree.Usage{Bytes: min(missing.Bytes, p.amount.Bytes), Files: min(missing.Files, p.amount.Files)}
	p.goal = free.Add(p.amount)
	if time.Since(p.seen) > settleTime || time.Since(p.began) > eraseTimeout {
		p.amount = tree.Usage{}
	}
	return p.amount
}

// erase carries out a plan that was made for in. It returns the store that has failed, or nil. The caller has the turn.
func (d *disk) erase(ctx context.Context, in diskspace.Disk, planned []diskspace.Kept) (failed *inventory) {
	var sum tree.Usage
	for _, s := range d.inventories() {
		freed, ok := s.erase(ctx, planned)
		if sum = sum.Add(freed); freed != (tree.Usage{}) {
			d.pendingMu.Lock()
			d.pending = erasure{amount: in.Erasing.Add(sum), goal: in.Free.Add(in.Erasing).Add(sum), began: time.Now(), seen: time.Now()}
			d.pendingMu.Unlock()
		}
		if !ok {
			return s
		}
	}
	return nil
}
