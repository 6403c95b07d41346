// Package diskowner is the one owner of the space on each of the node's file systems. It measures them, asks
// diskspace.Decide, and carries out the plan: it erases kept data, stops pods, and grants or refuses requests for room.
//
// Each disk has a loop that runs more often as the disk fills. That loop never waits for a server, for an erasure or
// for a large directory tree, because a pod may be filling the disk meanwhile.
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

// Interval is the longest time between two checks of a disk, and between two lists of the kept data.
const Interval = 10 * time.Second

// User is a local claim, or the ephemeral storage of a pod. Its first fields are those of diskspace.User.
type User struct {
	ID, Name string
	IsClaim  bool
	Allowed  int64
	// Dir is one of Config.Dirs.
	Dir string
	// Measure may be slow. With an error, it returns what it has counted.
	Measure func(context.Context) (tree.Usage, error)
	// Stop ends its pods. Those of a claim then wait until Resume.
	Stop   func(context.Context, diskspace.Stop)
	Resume func()
	// Held is set from the Stop of a claim until its Resume, also after a restart of the agent.
	Held *Held
}

// Held is what a stop leaves to later decisions.
type Held struct {
	diskspace.Hold
	// Used is what the claim had at its stop.
	Used tree.Usage
}

// Config configures an Owner.
type Config struct {
	// Dirs are the agent's directories that may be on disks of their own. The data directory is first.
	Dirs []string
	// Measure and Same are those of package disks.
	Measure func(dir string) (diskspace.Space, error)
	Same    func(a, b string) bool

	// Stores are erased from in this order, until one fails. So those that need a server come first.
	Stores []Store
	// Changed is kicked when a Store may have new data. It may be nil.
	Changed <-chan struct{}
	Images  diskspace.ImagePolicy
	Users   func() []User

	// HasServer reports whether a server runs on this machine. It may be nil.
	HasServer func() bool
	// IsStaging reports whether a backup or a restore has files on the disk of StagingDir. It may be nil.
	IsStaging  func() bool
	StagingDir string
	// Report gets Plan.Pressure and Plan.Closed for the disk of the data directory.
	Report func(pressure, closed diskspace.Resource)
	Logger hclog.Logger
}

// Owner implements disks.Owner. It is safe for concurrent use.
type Owner struct {
	cfg    Config
	stores []*inventory
	// disks has one for each of Config.Dirs. Of those that share a file system, only the first is used.
	disks []*disk
	tasks sync.WaitGroup // walks and erasures

	mu      sync.Mutex
	homes   map[string]*disk // by directory
	grouped time.Time
}

// New returns an Owner.
func New(cfg Config) *Owner {
	o := &Owner{cfg: cfg}
	for _, s := range cfg.Stores {
		o.stores = append(o.stores, newInventory(s, cfg.Logger))
	}
	for _, dir := range cfg.Dirs {
		o.disks = append(o.disks, &disk{Owner: o, dir: dir, turn: make(chan struct{}, 1)})
	}
	return o
}

// Run watches the disks until ctx ends. Requests need no Run.
func (o *Owner) Run(ctx context.Context) {
	defer o.tasks.Wait()
	g := loop.NewGroup(ctx, o.cfg.Logger)
	defer g.Wait()
	for _, s := range o.stores {
		g.Every("kept data", Interval, s.kick, s.refresh)
	}
	g.Every("kept data changes", Interval, o.cfg.Changed, func(context.Context) {
		for _, s := range o.stores {
			if s.FollowsChanges {
				loop.Kick(s.kick)
			}
		}
	})
	for _, d := range o.disks {
		g.Go("disk space", (&monitor{disk: d}).run)
	}
}

// home returns the disk of one of Config.Dirs. Any other directory counts as the data directory.
func (o *Owner) home(dir string) *disk {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.grouped) >= Interval { // a disk may be mounted late
		o.homes, o.grouped = map[string]*disk{}, time.Now()
		for i, d := range o.disks {
			o.homes[d.dir] = d
			if j := slices.IndexFunc(o.disks[:i], func(other *disk) bool { return o.cfg.Same(other.dir, d.dir) }); j >= 0 {
				o.homes[d.dir] = o.homes[o.disks[j].dir]
			}
		}
	}
	if d := o.homes[dir]; d != nil {
		return d
	}
	return o.disks[0]
}

// OnOtherDisk reports whether one of Config.Dirs does not share its free space with the data directory.
func (o *Owner) OnOtherDisk(dir string) bool { return o.home(dir) != o.disks[0] }

// Kept returns the kept data on the disk of dir, as it was last listed.
func (o *Owner) Kept(dir string) []diskspace.Kept { return keptIn(o.home(dir).inventories()) }

// Reclaimable implements disks.Owner.
func (o *Owner) Reclaimable(ctx context.Context, dir string) tree.Usage {
	stores := o.home(dir).inventories()
	for _, s := range stores {
		s.refresh(ctx)
	}
	return diskspace.Reclaimable(keptIn(stores))
}
