package volumes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// Backups are what AcceptCopy needs for the backup's row.
type Backups struct {
	// Catalog is empty, with Unlisted, if the caller cannot see it.
	Catalog  []volumebackup.Backup
	Unlisted error
	Fills    []volumebackup.Restore
	// Restore gives a backup to its claim. With replace, the claim's present volume is retained.
	Restore func(ctx context.Context, b volumebackup.Backup, replace bool) error
}

// AcceptCopy gives a claim the directory or the backup with a volumemove.CopyID, and declines its other copies. It
// erases nothing.
func (c *Client) AcceptCopy(ctx context.Context, name, id string, backups Backups) error {
	claim, volume, err := c.find(ctx, name)
	if err != nil {
		return err
	}
	name = replica.ClaimOf(volume)
	copies, err := c.copiesOf(ctx, name)
	if err != nil {
		return err
	}
	directories := slices.DeleteFunc(slices.Clone(copies), func(d volumemove.Directory) bool { return d.ID() != id })
	saved := slices.DeleteFunc(slices.Clone(backups.Catalog), func(b volumebackup.Backup) bool {
		return b.Namespace+"/"+b.Claim != name || volumemove.CopyID(b.Snapshot) != id
	})
	switch matches := len(directories) + len(saved); {
	case matches == 0:
		unknown := fmt.Errorf("claim %s has no copy %q on the nodes that respond, and no such backup: `sheepctl doctor` lists the IDs", name, id)
		return errors.Join(unknown, backups.Unlisted)
	case matches > 1:
		return fmt.Errorf("%d copies of claim %s have the ID %s. For a backup, run `sheepctl backup restore-volume %[2]s --at SNAPSHOT`; "+
			"otherwise rename the other directory on its node", matches, name, id)
	case len(saved) == 1:
		isMissing := handover.VolumeStateOf(volume.Annotations) == handover.VolumeMissing
		err = backups.Restore(ctx, saved[0], !isMissing || c.wantsReplicas(ctx, claim))
	default:
		err = c.takeDirectory(ctx, name, volume, directories[0], backups.Fills)
	}
	if err != nil {
		return err
	}
	return c.declineOthers(ctx, name, copies)
}

// wantsReplicas reports whether a claim is of the class replicated. It waits on a local volume, which must not be filled.
func (c *Client) wantsReplicas(ctx context.Context, claim *corev1.PersistentVolumeClaim) bool {
	if claim.Spec.StorageClassName == nil {
		return false
	}
	var class storagev1.StorageClass
	if c.Agents().Get(ctx, "/apis/storage.k8s.io/v1/storageclasses/"+*claim.Spec.StorageClassName, &class) != nil {
		return *claim.Spec.StorageClassName == replica.Class
	}
	return class.Provisioner == replica.Provisioner
}

// copiesOf returns the existing directories whose label has a claim's name, or none.
func (c *Client) copiesOf(ctx context.Context, claim string) ([]volumemove.Directory, error) {
	nodes, err := c.API.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var all []volumemove.Directory
	byNode := c.Agents().CopiesOnAll(ctx, nodes.Items)
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		all = append(all, byNode[node].Directories...)
	}
	return slices.DeleteFunc(volumemove.Joined(all), func(d volumemove.Directory) bool {
		return d.Erased || (d.Claim != claim && d.Claim != "")
	}), nil
}

func (c *Client) takeDirectory(ctx context.Context, claim string, volume *corev1.PersistentVolume, d volumemove.Directory, fills []volumebackup.Restore) error {
	if err := checkNoFill(volume, fills); err != nil {
		return err
	}
	if d.Place != resource.PlaceOf(volume) {
		if !d.CanBeAdopted() {
			return fmt.Errorf("too little is known about %s: %s", d.Where(), d.DescribeTaking(claim))
		}
		r := d.Adoption("adopt-" + newRequestID())
		if err := c.annotate(ctx, volume, r.String()); err != nil {
			return err
		}
		if err := c.awaitAdoption(ctx, volume, r, d.Place); err != nil {
			return err
		}
		fmt.Fprintf(c.Out, "Claim %s now has %s. Its pods restart.\n", claim, d.Where())
	}
	if d.Replica != nil {
		return nil
	}
	// A node refuses a directory that its claim has once left.
	limited, refused := *c, false
	limited.Timeout = stallTimeout
	err := limited.await(ctx, func() (string, error) {
		_, v, err := c.find(ctx, claim)
		if err != nil {
			return "", err
		}
		state := handover.VolumeStateOf(v.Annotations)
		if refused = state == handover.VolumeDiverged; refused || state == handover.VolumeCreated {
			return "", nil
		}
		return "waiting for node " + d.Node, nil
	})
	if err != nil || !refused {
		return err
	}
	return c.Accept(ctx, claim, true, fills)
}

// declineOthers records the choice. Its time is after the latest use of each copy has begun, by any clock.
func (c *Client) declineOthers(ctx context.Context, name string, copies []volumemove.Directory) error {
	_, volume, err := c.find(ctx, name)
	if err != nil {
		return err
	}
	times := []time.Time{volumemove.ChosenAt(volume)}
	for _, d := range copies {
		if d.Claim == name {
			times = append(times, d.LastStart(), d.Chosen)
		}
	}
	at := slices.MaxFunc(times, time.Time.Compare).Add(time.Millisecond).UTC().Format(time.RFC3339Nano)
	annotations := volumemove.WaitChoice.End()
	annotations[volumemove.AnnotationChosen] = at
	annotations[volumemove.AnnotationCopyNamed] = at
	if err := c.patchMetadata(ctx, volume.Name, map[string]any{"uid": volume.UID, "annotations": annotations}); err != nil {
		return err
	}
	_, err = fmt.Fprintf(c.Out, "Claim %s goes on with that data. Its other copies are kept.\n", name)
	return err
}
