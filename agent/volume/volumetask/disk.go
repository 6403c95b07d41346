package volumetask

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
)

// guardInterval is how often the free space is checked. Pods may use it up at any time.
const guardInterval = 100 * time.Millisecond

// margin is for a task's own files. It also keeps the guard from ending a task that has just got its room.
var margin = tree.Usage{Bytes: 8 << 20, Files: 100}

var errDiskFilled = fmt.Errorf("%w: the disk became nearly full, and pods come first", treecopy.ErrNoSpace)

// diskGuard ends the tasks when their disk is nearly full. It is safe for concurrent use.
type diskGuard struct {
	dir   string
	owner disks.Owner
	users atomic.Int32
}

func newDiskGuard(dir string, owner disks.Owner) *diskGuard {
	return &diskGuard{dir: dir, owner: disks.OrUnowned(owner)}
}

// spare returns what tasks may still take. It may be negative.
func (d *diskGuard) spare() (tree.Usage, error) { return disks.Spare(d.dir, diskspace.Copy) }

func (d *diskGuard) nearlyFull() bool {
	spare, err := d.spare()
	return err == nil && (spare.Bytes < 0 || spare.Files < 0)
}

// has reports whether the disk can spare that many bytes without any erasure.
func (d *diskGuard) has(bytes int64) bool {
	spare, err := d.spare()
	return err == nil && bytes <= spare.Bytes
}

// ask fails unless the disk can spare size, or its owner makes room.
func (d *diskGuard) ask(ctx context.Context, size tree.Usage) error {
	return d.request(ctx, size, false)
}

// probe fails if ask would, and erases nothing.
func (d *diskGuard) probe(ctx context.Context, size tree.Usage) error {
	return d.request(ctx, size, true)
}

func (d *diskGuard) request(ctx context.Context, size tree.Usage, isProbe bool) error {
	r := diskspace.Request{Purpose: diskspace.Copy, Size: size.Add(margin), IsProbe: isProbe}
	err := d.owner.Ask(ctx, d.dir, r)
	if disks.IsRefusal(err) { // the task may need no margin
		r.Size = size
		err = d.owner.Ask(ctx, d.dir, r)
	}
	if disks.IsRefusal(err) {
		return fmt.Errorf("%w: %w", treecopy.ErrNoSpace, err)
	}
	return err
}

// register adds a user of the disk. Call release when its files are gone.
func (d *diskGuard) register() (release func()) {
	d.users.Add(1)
	return sync.OnceFunc(func() { d.users.Add(-1) })
}

// guard runs work, which removes its files before it returns, and cancels it if the disk becomes nearly full.
func (d *diskGuard) guard(ctx context.Context, work func(context.Context) error) error {
	if err := d.ask(ctx, tree.Usage{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer d.register()()
	go func() {
		for loop.Sleep(ctx, guardInterval) {
			if d.nearlyFull() {
				cancel(errDiskFilled)
			}
		}
	}()
	err := work(ctx)
	if err != nil && ctx.Err() != nil && !errors.Is(err, treecopy.ErrNoSpace) {
		return context.Cause(ctx)
	}
	return err
}
