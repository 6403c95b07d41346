package remove

import (
	"context"
	"errors"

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

var errNoDirectory = errors.New("the old machine lacks its directory")

// keptVolume is the local volume of a deleted claim.
type keptVolume struct {
	transfer.LocalVolume
	bytes int64
	// problem says why it cannot move, or is nil.
	problem error
}

func (v keptVolume) claim() string { return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name }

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
		if v.bytes, err = transfer.MeasureOn(ctx, from, v.LocalVolume); err != nil {
			return nil, err
		}
		v.problem = errNoDirectory
		if v.bytes >= 0 {
			v.problem = transfer.CheckRecord(ctx, from, v.LocalVolume)
		}
		if v.problem == nil {
			v.problem = transfer.CheckCopy(ctx, from, heir, others+v.bytes)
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

// forgetKept deletes a PersistentVolume. Its policy Retain leaves the data on the old machine.
func (p *replacement) forgetKept(ctx context.Context, v keptVolume) error {
	path := objects.VolumesPath + "/" + v.Name
	retain := map[string]any{"spec": map[string]any{"persistentVolumeReclaimPolicy": corev1.PersistentVolumeReclaimRetain}}
	if err := machine.UnlessAbsent(p.First().Patch(ctx, path, retain)); err != nil {
		return err
	}
	return p.First().Remove(ctx, path)
}
