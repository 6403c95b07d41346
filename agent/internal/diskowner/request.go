package diskowner

import (
	"context"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// pollInterval is how often a request looks whether an erasure has freed its space.
	pollInterval = 50 * time.Millisecond
	// holdersTimeout limits the walks that let a refusal name who has the space.
	holdersTimeout = 2 * time.Second
)

// Ask implements disks.Owner. It costs one statfs if the request fits.
func (o *Owner) Ask(ctx context.Context, dir string, r diskspace.Request) error {
	d := o.home(dir)
	space, err := o.cfg.Measure(d.dir)
	if err != nil {
		return err
	}
	if diskspace.Decide(diskspace.Disk{Space: space}, &r).Refusal == nil {
		return nil
	}
	stores := d.inventories()
	for isListed := false; ; {
		if !isListed {
			for _, s := range stores {
				s.refresh(ctx)
			}
		}
		in, plan, failed, err := d.decideRequest(ctx, stores, r)
		switch {
		case err != nil:
			return err
		case plan.Refusal != nil:
			in.Users = d.countUsers(ctx)
			return diskspace.Decide(in, &r).Refusal
		case !plan.Wait:
			return nil
		case len(plan.Erase) == 0 && !loop.Sleep(ctx, pollInterval):
			return ctx.Err()
		}
		stores = slices.DeleteFunc(stores, func(s *inventory) bool { return s == failed })
		isListed = len(plan.Erase) == 0
	}
}

// ReclaimForPod asks for the records, directories and first lines of a pod. The pod starts without that room too,
// because it may need less, and may have come to delete files.
func (o *Owner) ReclaimForPod(ctx context.Context) {
	request := diskspace.Request{Purpose: diskspace.Essential, Size: tree.Usage{Bytes: 4 << 20, Files: 200}}
	if err := o.Ask(ctx, o.cfg.Dirs[0], request); err != nil {
		o.cfg.Logger.Debug("no room was made for a pod's start", "error", err)
	}
}

// decideRequest makes a plan, and carries out its erasures. It also returns the store that has failed, or nil.
func (d *disk) decideRequest(ctx context.Context, stores []*inventory, r diskspace.Request) (in diskspace.Disk, plan diskspace.Plan, failed *inventory, err error) {
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return in, plan, nil, ctx.Err()
	}
	if in, err = d.input(stores); err != nil {
		return in, plan, nil, err
	}
	plan = diskspace.Decide(in, &r)
	return in, plan, d.erase(ctx, in, plan.Erase), ctx.Err()
}

// countUsers may count too little, or leave users out.
func (d *disk) countUsers(ctx context.Context) (users []diskspace.User) {
	ctx, cancel := context.WithTimeout(ctx, holdersTimeout)
	defer cancel()
	for _, u := range d.users() {
		if used, err := u.Measure(ctx); err == nil {
			users = append(users, diskspace.User{ID: u.ID, Name: u.Name, Used: used})
		}
	}
	return users
}
