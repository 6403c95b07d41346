package image

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// upload is a survey for the layers of a namespace's image, which are unpacked as they arrive. On a disk that may be
// too small they are also measured. After the disk's refusal they are only measured.
type upload struct {
	survey
	isMeasured bool
	// isRefused says that the disk has had no space for a layer.
	isRefused bool
	// size is what the measured layers take when they are unpacked.
	size int64
}

// newUpload takes the size that the image declares.
func (s *Store) newUpload(b *budget, st *staging, declared int64) (*upload, error) {
	spare, err := disks.Spare(b.dir, diskspace.Image)
	b.isOpenEnded = true
	return &upload{survey: survey{store: s, budget: b, stage: st}, isMeasured: !isAmple(spare, declared)}, err
}

// unpack is staging.unpack, but leaves a lack of space to finish.
func (u *upload) unpack(layer io.Reader, diff string) (devices int, err error) {
	if !u.isMeasured {
		return u.stage.unpack(u.budget, layer, "", diff)
	}
	if u.isRefused {
		return 0, u.count(layer, diff)
	}
	copied, sink := io.Pipe()
	counted := make(chan error, 1)
	go func() {
		err := u.count(copied, diff)
		_, _ = io.Copy(io.Discard, copied) // the writer has that error itself
		counted <- err
	}()
	devices, err = u.stage.unpack(u.budget, io.TeeReader(layer, sink), "", diff)
	if u.isRefused = err != nil && errors.Is(blame(err), ErrNoSpace); u.isRefused {
		u.budget.isDry = true
		_, err = io.Copy(sink, u.budget.read(layer))
	}
	sink.CloseWithError(err)
	return devices, cmp.Or(err, <-counted)
}

// count verifies a layer, and adds its size.
func (u *upload) count(layer io.Reader, diff string) error {
	got, size, err := u.measure(layer)
	if err == nil && got != diff {
		err = fmt.Errorf("%w: unpacked it is %s", ErrDigest, got)
	}
	u.size += size
	return err
}

// finish makes space for an image that the disk has refused, if the quota allows that image.
func (u *upload) finish() error {
	if !u.isRefused {
		return nil
	}
	rest := tree.Usage{Bytes: max(u.size-u.budget.written.Load(), 0)}
	if u.budget.quota != nil {
		if err := u.budget.quota.take(rest); err != nil {
			return err
		}
	}
	return cmp.Or(u.budget.ask(diskspace.Request{Size: rest}), ErrSendAgain)
}
