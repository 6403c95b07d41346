package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/dustin/go-humanize"

	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Obstacle is a machine's response that a volume cannot be copied. Any other error of a check says nothing about that.
type Obstacle struct{ error }

// MeasureOn returns the bytes of a volume on a machine, or -1 if its directory is missing.
func MeasureOn(ctx context.Context, s *machine.Service, v LocalVolume) (int64, error) {
	return machine.Query(ctx, s.Host, remote.Measure, VolumeDirOn(s)+"/"+v.Name)
}

// CheckRecord fails unless a machine has the directory that the volume's pods last used.
func CheckRecord(ctx context.Context, s *machine.Service, v LocalVolume) error {
	if handover.VolumeStateOf(v.Annotations) == handover.VolumeAccepted {
		return nil
	}
	problem, err := machine.Query(ctx, s.Host, remote.CheckVolume, remote.Volume{
		Dir: VolumeDirOn(s), Name: v.Name, Annotations: v.Annotations, UID: string(v.UID),
	})
	if err != nil || problem == "" {
		return err
	}
	return Obstacle{fmt.Errorf("%s would move without its last writes: %s:%s/%s %s. "+
		"Mount its disk, or start the agent and do what `sheepctl doctor` says. "+
		"If the data is lost, remove that directory, and the volume is filled from its backup",
		v, s.Host.Label, VolumeDirOn(s), v.Name, problem)}
}

// CheckCopy finds what would stop the copy after the pods have been stopped.
func CheckCopy(ctx context.Context, from, to *machine.Service, bytes int64) error {
	free, err := machine.Query(ctx, to.Host, remote.Free, VolumeDirOn(to))
	if err == nil && free < bytes+bytes/10 {
		return Obstacle{fmt.Errorf("the volumes of %s take %s, but %s has only %s free for %s: give it a larger disk",
			from.Host.Label, humanize.IBytes(uint64(bytes)), to.Host.Label, humanize.IBytes(uint64(free)), VolumeDirOn(to))}
	}
	return err
}

// CopyVolume streams a volume that nobody writes through this machine. The copy gets the volume's name
// only if it equals the original, which is only read.
func CopyVolume(ctx context.Context, from *machine.Service, v LocalVolume, bytes int64) error {
	to := v.Heir
	original, partial := VolumeDirOn(from)+"/"+v.Name, VolumeDirOn(to)+"/.incoming-"+v.Name
	from.Host.Say("copying %s (%s) to %s", v, humanize.IBytes(uint64(bytes)), to.Host.Label)
	sending, stop := context.WithCancel(ctx)
	defer stop()
	var errUnpack error
	_, errPack := machine.Stream(sending, from.Host, remote.Pack, original, nil, func(r io.Reader) error {
		body := &machine.ProgressReader{Reader: r, Host: to.Host, Name: v.String(), Total: bytes}
		defer to.Host.Link.WaitFor("")
		_, errUnpack = machine.Stream(ctx, to.Host, remote.Unpack, partial, body, to.Host.ShowLines)
		if errUnpack != nil && !body.Ended.Load() { // else the cause may be a failure to read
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
	to.Host.Say("comparing the copy of %s with the original", v)
	sides := []struct {
		*machine.Service
		dir, digest string
	}{{from, original, ""}, {to, partial, ""}}
	err := machine.Each([]int{0, 1}, func(i int) (err error) {
		side := &sides[i]
		side.digest, err = machine.Query(ctx, side.Host, remote.Digest, side.dir)
		return err
	})
	if err != nil {
		return err
	}
	if sides[0].digest != sides[1].digest {
		return fmt.Errorf("the copy in %s:%s differs from the original. Make sure that no program outside Shepherd writes to it", to.Host.Label, partial)
	}
	return machine.Do(ctx, to.Host, remote.Switch, remote.Rename{From: partial, To: VolumeDirOn(to) + "/" + v.Name})
}
