package transfer

import (
	"context"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
)

// FindLater notes the lost volumes of which another node has a copy that may be newer than the backup. A restore has
// asked the nodes already. It also keeps the wait of an earlier command, because only a choice ends that.
func (x *Transfer) FindLater(ctx context.Context, lacking []LocalVolume, backups []volumebackup.Backup) error {
	all, errVolumes := machine.ListOf[corev1.PersistentVolume](ctx, x.First(), objects.VolumesPath)
	nodes, errNodes := x.Nodes(ctx)
	if err := errors.Join(errVolumes, errNodes); err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n corev1.Node) bool { return x.Heirs[n.Name] != nil })
	var known, listed []volumemove.Directory
	for i := range all {
		d := claimdata.DirectoryOf(&all[i])
		stays := slices.ContainsFunc(nodes, func(n corev1.Node) bool { return n.Name == d.Node })
		if d.Left != nil && stays && (x.HasAsked == nil || !x.HasAsked(d.Node)) {
			known = append(known, d)
		}
	}
	unmounted := map[string]string{}
	if x.HasAsked == nil {
		copies := x.AgentAPI().CopiesOnAll(ctx, nodes)
		for _, node := range slices.Sorted(maps.Keys(copies)) {
			listed = append(listed, copies[node].Directories...)
			if problem := copies[node].Problem; problem != "" {
				unmounted[node] = problem
			}
		}
	}
	e := claimdata.Evidence{Directories: claimdata.Merge(known, listed), Backups: backups, Unmounted: unmounted}
	for _, v := range lacking {
		if v.Claim == "" || x.Of(v.Claim).Later != nil {
			continue
		}
		on := volumemove.Place{Node: v.Node(), Volume: v.Name}
		l := e.Locate(claimdata.Claim{Object: &v.Owner, Place: v.Place(), Chosen: volumemove.ChosenAt(v.PersistentVolume)})
		if l = WithNewest(l); l.Waits() {
			x.Of(v.Claim).Later = l.Choice(claimdata.Waiting{Claim: v.Claim, On: on, Measure: x.Measurer(ctx, true)})
		} else if v.Waits() {
			x.Of(v.Claim).Later = volumemove.WaitOf(v.PersistentVolume).Choice
		}
	}
	return nil
}

// Mark begins or ends a wait.
func (x *Transfer) Mark(ctx context.Context, volume string, marks volumemove.Marks) error {
	return x.First().Patch(ctx, objects.VolumesPath+"/"+volume, map[string]any{"metadata": map[string]any{"annotations": marks}})
}

// WithNewest makes the newest directory a candidate, for a claim that has not got it.
func WithNewest(l claimdata.Location) claimdata.Location {
	if l.Newest != nil {
		l.Candidates = []volumemove.Directory{*l.Newest}
	}
	return l
}
