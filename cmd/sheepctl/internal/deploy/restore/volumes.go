package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// volumeRestore gives each claim of the backup its data. Its methods are also in copies.go, later.go and replicas.go.
type volumeRestore struct {
	*session.Connection
	*content
	x *transfer.Transfer

	disks    *disks          // nil until they are read
	switched map[string]bool // the claims that the restore has taken from the backup's volumes
	unseen   []string        // the volumes on nodes that have not responded, and may return
}

func newVolumeRestore(x *transfer.Transfer, from *content) *volumeRestore {
	return &volumeRestore{Connection: x.Connection, content: from, x: x, switched: map[string]bool{}}
}

// announce covers volumes, and the imported images of the lost nodes. confirms says that the restore needs no later confirmation.
func (t *volumeRestore) announce(ctx context.Context, lost []*corev1.Node, confirms bool) error {
	deleted, err := t.deletedVolumes(ctx)
	if err := errors.Join(err, t.readDisks(ctx)); err != nil {
		return err
	}
	changed := slices.DeleteFunc(boundClaims(t.saved.Volumes, t.saved.Claims), func(v transfer.LocalVolume) bool {
		l := t.disks.locate(v)
		return keeps(v, l) && len(l.Unused) == 0 && l.Newest.InUse
	})
	if len(t.x.Heirs)+len(deleted)+len(changed) == 0 {
		return nil
	}
	t.Show(planForeignVolumes(t.saved.Volumes, t.x.Heirs, confirms))
	volumes := t.x.PickVolumes(t.saved.Volumes, t.saved.Claims)
	listing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	backups, enabled, unknown := t.backup.VolumeBackups(listing)
	if !enabled {
		t.announceUnsavedImages(lost)
	}
	t.Show(planLaterClaims(t.saved.Claims, backups, t.backup.Header.Created))
	t.disks.backups = backups
	later, decided := t.disks.plan(t.x.Measurer(ctx, false))
	t.Show(later)
	volumes = slices.DeleteFunc(volumes, func(v transfer.LocalVolume) bool { return slices.Contains(decided, v.Name) })
	present, errPresent := transfer.Arrived(ctx, volumes)
	replicas, errReplicas := t.lostVolumes(ctx)
	if err := errors.Join(errPresent, errReplicas); err != nil {
		return err
	}
	replicas = slices.DeleteFunc(replicas, func(v transfer.LostVolume) bool { return slices.Contains(decided, v.Name) })
	t.Show(planLostData(t.saved, volumes, present, replicas, backups, unknown, time.Now()))
	return nil
}

// announceUnsavedImages knows only the images that were imported through the API.
func (t *volumeRestore) announceUnsavedImages(lost []*corev1.Node) {
	dialogue.About(transfer.RecordedImages(t.saved.ConfigMaps, lost), t.Cost,
		"these imported images are in no backup: %s. Unless a node still has them, "+
			"import them again with `sheepctl image import --all-nodes`")
}

// A node that survives may still lack volumes of the backup: their claims may have been deleted since.

// keeperTimeout is how long an unlisted node gets to reconnect, and then to check its volumes.
const keeperTimeout = time.Minute

// deletedVolumes finds the keepers with SSH access, and returns the backup's volumes that those lack.
func (t *volumeRestore) deletedVolumes(ctx context.Context) ([]transfer.LocalVolume, error) {
	for _, s := range t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && (machine.Listed(s) || s.Member()) }) {
		t.x.Keepers[s.Name()] = s
	}
	volumes := slices.DeleteFunc(t.x.PickVolumes(t.saved.Volumes, t.saved.Claims), transfer.HasHeir)
	present, err := transfer.Arrived(ctx, volumes)
	return slices.DeleteFunc(volumes, func(v transfer.LocalVolume) bool { return present[v.Name] }), err
}

// stopUnsafeAgents stops those that would create a deleted volume, because the backup does not record that it had a
// directory, and those that would start a pod on a volume that is in doubt. Their pods keep running, and
// reconnectAgents starts them after holdVolumes.
func (t *volumeRestore) stopUnsafeAgents(ctx context.Context) error {
	deleted, err := t.deletedVolumes(ctx)
	if err != nil {
		return err
	}
	agents := t.contestedAgents()
	for _, v := range deleted {
		if handover.VolumeStateOf(v.Annotations) != handover.VolumeCreated && v.Heir.Member() {
			agents = append(agents, v.Heir)
		}
	}
	for _, s := range agents {
		if _, err := s.Systemctl(ctx, "stop"); err != nil {
			return err
		}
	}
	return nil
}

// holdVolumes precedes the agents' start.
func (t *volumeRestore) holdVolumes(ctx context.Context) error {
	deleted, err := t.deletedVolumes(ctx)
	if err != nil {
		return err
	}
	return t.x.MoveVolumes(ctx, func(v transfer.LocalVolume) bool {
		if v.Stays {
			return slices.ContainsFunc(deleted, func(d transfer.LocalVolume) bool { return d.Name == v.Name })
		}
		return v.Heir.Name() == v.Old
	})
}

// askKeepers has the unlisted nodes check their volumes again, because the states are those of the backup.
func (t *volumeRestore) askKeepers(ctx context.Context) error {
	var nodes []string
	for i := range t.saved.Volumes {
		v := &t.saved.Volumes[i]
		node := resource.NodeOfVolume(v)
		unlisted := t.x.Heirs[node] == nil && t.x.Keepers[node] == nil
		if unlisted && handover.VolumeStateOf(v.Annotations).PermitsEmpty() {
			t.Say("warning: volume %s had no data at the time of the backup, so node %s may have created it empty", v.Name, node)
		}
		if resource.IsLocalData(v) && v.Status.Phase == corev1.VolumeBound && unlisted && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	for _, node := range nodes {
		t.x.Keepers[node] = nil
		if err := t.askKeeper(ctx, node); err != nil {
			delete(t.x.Keepers, node)
			t.x.Missing = append(t.x.Missing, fmt.Sprintf("the volumes on node %s are not checked, so no pod starts on them: %v", node, err))
		}
	}
	return ctx.Err()
}

func (t *volumeRestore) askKeeper(ctx context.Context, name string) error {
	first := t.First()
	timeout := min(t.Timeout, keeperTimeout)
	if _, err := t.ReadNode(ctx, name); apierrors.IsNotFound(err) { // the operator has given it up
		delete(t.x.Keepers, name)
		return nil
	}
	volumes, err := t.x.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range slices.DeleteFunc(volumes, func(v transfer.LocalVolume) bool { return v.Node() != name }) {
		if err := first.Annotate(ctx, objects.VolumesPath+"/"+v.Name, handover.AnnotationVolumeState, handover.VolumeUnchecked); err != nil {
			return err
		}
	}
	return t.Await(ctx, timeout, 1, func() error {
		volumes, err := t.x.Volumes(ctx)
		for _, v := range volumes {
			if v.Node() == name && handover.VolumeStateOf(v.Annotations) == handover.VolumeUnchecked {
				return fmt.Errorf("agent %s has not reported on %s", name, v)
			}
		}
		return err
	})
}
