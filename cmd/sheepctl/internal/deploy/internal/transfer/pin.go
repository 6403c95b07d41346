package transfer

import (
	"context"
	"fmt"
	"maps"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
)

// MoveVolumes must precede the start of an agent that takes an old node's name. It would otherwise create
// the missing directory of a volume that has no recorded state.
func (x *Transfer) MoveVolumes(ctx context.Context, which func(LocalVolume) bool) error {
	volumes, err := x.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if !which(v) {
			continue
		}
		if !v.Stays && !pki.IsRehearsal(x.First().Joined.ClusterID) {
			if err := refuseRehearsed(ctx, v); err != nil {
				return err
			}
		}
		isOnHeir := resource.NodeOfVolume(v.PersistentVolume) == v.Heir.Name()
		cameFromOld := v.Annotations[handover.MovedFrom] == v.Old
		if isOnHeir && cameFromOld {
			continue
		}
		if err := x.Move(ctx, v, v.Heir.Name()); err != nil {
			return fmt.Errorf("move %s to node %s: %w", v, v.Heir.Name(), err)
		}
	}
	return nil
}

// refuseRehearsed keeps what a rehearsal has left on an heir from becoming a claim's data.
func refuseRehearsed(ctx context.Context, v LocalVolume) error {
	h, dir := v.Heir.Host, VolumeDirOn(v.Heir)
	label := dir + "/" + volumemove.LabelDir + "/" + v.Name
	text, err := h.Read(ctx, label)
	if err == nil && volumemove.ParseLabel(text).Origin.Rehearsal {
		return fmt.Errorf("%s has a rehearsal's copy of %s: run `rm -r %s/%s %s` there", h.Label, v, dir, v.Name, label)
	}
	return err
}

// Move pins a volume to a node.
func (x *Transfer) Move(ctx context.Context, v LocalVolume, node string) error {
	return x.pin(ctx, v, volumemove.Origin{At: volumemove.Place{Node: node, Volume: v.Name}})
}

// MoveCopied pins a volume to its heir, which has a copy of it.
func (x *Transfer) MoveCopied(ctx context.Context, v LocalVolume) error {
	now := x.First().Host.Now().UTC()
	place := volumemove.Place{Node: v.Heir.Name(), Volume: v.Name}
	return x.pin(ctx, v, resource.OriginOf(v.PersistentVolume).CopiedTo(place, now))
}

// pin also records the switch to another node.
func (x *Transfer) pin(ctx context.Context, v LocalVolume, origin volumemove.Origin) error {
	node := origin.At.Node
	annotations := map[string]any{handover.MovedFrom: v.Old}
	if origin.At != v.Place() {
		follow := origin.Following
		if origin.Filled.IsZero() {
			follow = origin.Replacing
		}
		origin = follow(resource.OriginOf(v.PersistentVolume), x.First().Host.Now())
		annotations[volumemove.AnnotationOrigin] = origin.String()
		maps.Copy(annotations, volumemove.WaitUncompared.End()) // it was about the directory on the old node
	}
	return x.First().Patch(ctx, objects.VolumesPath+"/"+v.Name, map[string]any{
		"metadata": map[string]any{"uid": v.UID, "annotations": annotations},
		"spec":     map[string]any{"nodeAffinity": resource.OnNode(node)},
	})
}
