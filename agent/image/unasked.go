package image

import (
	"context"
	"fmt"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
)

type unaskedKey struct{}

// Unasked marks an Import or a Receive that no user has asked for. It only adds: it erases nothing, leaves the disk
// its headroom, and fails if the name is taken.
func Unasked(ctx context.Context) context.Context { return context.WithValue(ctx, unaskedKey{}, true) }

// IsUnasked reports whether ctx comes from Unasked.
func IsUnasked(ctx context.Context) bool { return ctx.Value(unaskedKey{}) != nil }

// sparingOwner keeps the requests of an Unasked image from the owner of the disk, who would erase kept data for them.
type sparingOwner struct{ disks.Owner }

func (o sparingOwner) Ask(ctx context.Context, dir string, r diskspace.Request) error {
	if !IsUnasked(ctx) {
		return o.Owner.Ask(ctx, dir, r)
	}
	space, err := disks.Measure(dir)
	if err != nil {
		return err
	}
	space.Free.Bytes -= r.Size.Bytes + r.Rest
	if space.LacksHeadroom() {
		return fmt.Errorf("%w: a second copy must leave the disk its headroom", ErrNoSpace)
	}
	return nil
}
