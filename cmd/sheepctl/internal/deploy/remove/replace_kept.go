package remove

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
)

// The volumes that are kept for deleted claims move too, after all others. They are a favour, so one that does not fit
// or that the old machine lacks stops no replacement. Its PersistentVolume is then deleted, so that it promises nothing.
// That happens only to a volume that the confirmed plan has named as lost.

var errNoDirectory = errors.New("the old machine lacks its directory")

// keptVolume is the local volume of a deleted claim.
type keptVolume struct {
	transfer.LocalVolume
	bytes int64
	// problem says why it cannot move, or is nil.
	problem error
}

func (v keptVolume) claim() string { return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name }

// examine sets bytes and problem. It fails if a machine does not respond.
func (v *keptVolume) examine(ctx context.Context, from *machine.Service, others int64) (err error) {
	if v.bytes, err = transfer.MeasureOn(ctx, from, v.LocalVolume); err != nil {
		return err
	}
	if v.bytes < 0 {
		v.problem = errNoDirectory
		return nil
	}
	if err = transfer.CheckRecord(ctx, from, v.LocalVolume); err == nil {
		err = transfer.CheckCopy(ctx, from, v.Heir, others+v.bytes)
	}
	if obstacle, found := errors.AsType[transfer.Obstacle](err); found {
		v.problem = obstacle
		return nil
	}
	return err
}

// keptVolumes returns those that are still on the old node. others is the bytes that the successor is yet to get.
func (p *replacement) keptVolumes(ctx context.Context, others int64) (kept []keptVolume, _ error) {
	from, heir := p.source(), p.x.Heirs[p.Node]
	if from == nil {
		return nil, nil
	}
	all, err := machine.ListOf[corev1.PersistentVolume](ctx, p.First(), objects.VolumesPath)
	if err != nil {
		return nil, err
	}
	for i := range all {
		if !deletedvolume.Is(&all[i]) || !resource.IsLocalData(&all[i]) || resource.NodeOfVolume(&all[i]) != p.Node {
			continue
		}
		v := keptVolume{LocalVolume: transfer.LocalVolume{PersistentVolume: &all[i], Old: p.Node, Heir: heir}}
		if err := v.examine(ctx, from, others); err != nil {
			return nil, fmt.Errorf("check the data of the deleted claim %s: %w", v.claim(), err)
		}
		if v.problem == nil {
			others += v.bytes
		}
		kept = append(kept, v)
	}
	return kept, ctx.Err()
}

func (p *replacement) announceKept(ctx context.Context) error {
	kept, err := p.keptVolumes(ctx, p.incoming)
	var moving []string
	var bytes int64
	for _, v := range kept {
		if v.problem != nil {
			p.Cost("the data of the deleted claim %s cannot move, so the cluster can no longer bring it back: %v", v.claim(), v.problem)
			p.lostKept = append(p.lostKept, v.UID)
			continue
		}
		moving = append(moving, v.claim())
		bytes += v.bytes
	}
	if len(moving) > 0 {
		p.Say("the data of these deleted claims (%s) is copied to %s through this machine, and stays kept: %s",
			humanize.IBytes(uint64(bytes)), p.next.Label, dialogue.Some(moving))
	}
	return err
}

// copyKept stops the old agent, which would erase a volume whose time is over during its copy.
func (p *replacement) copyKept(ctx context.Context) error {
	kept, err := p.keptVolumes(ctx, 0)
	if err != nil || len(kept) == 0 {
		return err
	}
	if err := p.checkAnnounced(kept); err != nil {
		return err
	}
	from := p.source()
	if err := from.Stop(ctx); err != nil {
		return err
	}
	for _, v := range kept {
		if v.problem == nil {
			// It was announced as kept, so a failure stops the command, and a repetition goes on.
			if err := p.copyOne(ctx, v.LocalVolume, v.bytes); err != nil {
				return err
			}
			continue
		}
		p.Say("warning: the data of the deleted claim %s has not moved: %v", v.claim(), v.problem)
		if err := p.forgetKept(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// checkAnnounced fails if a volume cannot move, and the plan has not said so.
func (p *replacement) checkAnnounced(kept []keptVolume) error {
	for _, v := range kept {
		if v.problem != nil && !slices.Contains(p.lostKept, v.UID) {
			return fmt.Errorf("the data of the deleted claim %s can no longer move: %w\n"+
				"Correct that, or repeat the command for a plan without this data", v.claim(), v.problem)
		}
	}
	return nil
}

// forgetKept deletes a PersistentVolume. Its policy Retain leaves the data on the old machine.
func (p *replacement) forgetKept(ctx context.Context, v keptVolume) error {
	path := objects.VolumesPath + "/" + v.Name
	retain := map[string]any{"spec": map[string]any{"persistentVolumeReclaimPolicy": corev1.PersistentVolumeReclaimRetain}}
	if err := machine.UnlessAbsent(p.First().Patch(ctx, path, retain)); err != nil {
		return err
	}
	return p.First().Remove(ctx, path)
}
