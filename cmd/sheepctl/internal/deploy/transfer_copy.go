package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/dustin/go-humanize"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// measureOn returns the bytes of a volume on a machine, or -1 if its directory is missing.
func measureOn(ctx context.Context, s *service, v localVolume) (int64, error) {
	return query(ctx, s.host, remote.Measure, volumeDirOn(s)+"/"+v.Name)
}

// checkRecord fails unless a machine has the directory that the volume's pods last used.
func checkRecord(ctx context.Context, s *service, v localVolume) error {
	if handover.VolumeStateOf(v.Annotations) == handover.VolumeAccepted {
		return nil
	}
	problem, err := query(ctx, s.host, remote.CheckVolume, remote.Volume{
		Dir: volumeDirOn(s), Name: v.Name, Annotations: v.Annotations, UID: string(v.UID),
	})
	if err != nil || problem == "" {
		return err
	}
	return fmt.Errorf("%s would move without its last writes: %s:%s/%s %s. "+
		"Mount its disk, or start the agent and do what `sheepctl doctor` says. "+
		"If the data is lost, remove that directory, and the volume is filled from its backup",
		v, s.host.label, volumeDirOn(s), v.Name, problem)
}

// checkCopy finds what would stop the copy after the pods have been stopped.
func checkCopy(ctx context.Context, from, to *service, bytes int64) error {
	free, err := query(ctx, to.host, remote.Free, volumeDirOn(to))
	if err == nil && free < bytes+bytes/10 {
		return fmt.Errorf("the volumes of %s take %s, but %s has only %s free for %s: give it a larger disk",
			from.host.label, humanize.IBytes(uint64(bytes)), to.host.label, humanize.IBytes(uint64(free)), volumeDirOn(to))
	}
	return err
}

// copyVolume streams a volume that nobody writes through this machine. The copy gets the volume's name
// only if it equals the original, which is only read.
func copyVolume(ctx context.Context, from *service, v localVolume, bytes int64) error {
	to := v.heir
	original, partial := volumeDirOn(from)+"/"+v.Name, volumeDirOn(to)+"/.incoming-"+v.Name
	from.host.say("copying %s (%s) to %s", v, humanize.IBytes(uint64(bytes)), to.host.label)
	sending, stop := context.WithCancel(ctx)
	defer stop()
	var errUnpack error
	_, errPack := stream(sending, from.host, remote.Pack, original, nil, func(r io.Reader) error {
		body := &progressReader{Reader: r, host: to.host, name: v.String(), total: bytes}
		defer to.host.link.waitFor("")
		_, errUnpack = stream(ctx, to.host, remote.Unpack, partial, body, to.host.showLines)
		if errUnpack != nil && !body.ended.Load() { // else the cause may be a failure to read
			stop()
		}
		return nil
	})
	if errUnpack != nil && errors.Is(errPack, context.Canceled) {
		errPack = nil
	}
	if err := errors.Join(errPack, errUnpack); err != nil {
		return err
	}
	to.host.say("comparing the copy of %s with the original", v)
	sides := []struct {
		*service
		dir, digest string
	}{{from, original, ""}, {to, partial, ""}}
	err := each([]int{0, 1}, func(i int) (err error) {
		side := &sides[i]
		side.digest, err = query(ctx, side.host, remote.Digest, side.dir)
		return err
	})
	if err != nil {
		return err
	}
	if sides[0].digest != sides[1].digest {
		return fmt.Errorf("the copy in %s:%s differs from the original. Make sure that no program outside Shepherd writes to it", to.host.label, partial)
	}
	return do(ctx, to.host, remote.Switch, remote.Rename{From: partial, To: volumeDirOn(to) + "/" + v.Name})
}
