package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// Accept lets pods use a local volume as it is on its node, or an empty one if its directory is missing.
func (c *Client) Accept(ctx context.Context, name string, yes bool, fills []volumebackup.Restore) error {
	_, volume, err := c.find(ctx, name)
	if err != nil {
		return err
	}
	claim := replica.ClaimOf(volume)
	if err := checkAcceptance(volume, yes); err != nil {
		return fmt.Errorf("claim %s: %w", claim, err)
	}
	if err := checkNoFill(volume, fills); err != nil {
		return err
	}
	node, err := c.API.Nodes().Get(ctx, resource.NodeOfVolume(volume), metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("the node of claim %s: %w", claim, err)
	}
	metav1.SetMetaDataAnnotation(&volume.ObjectMeta, handover.AnnotationVolumeState, string(handover.VolumeAccepted))
	volumemove.WaitChoice.End().Apply(volume)
	volumemove.Choose(volume, time.Now())
	if _, err := c.API.PersistentVolumes().Update(ctx, volume, metav1.UpdateOptions{}); err != nil {
		return err
	}
	limited := *c
	limited.Timeout = stallTimeout
	err = limited.await(ctx, func() (string, error) {
		_, volume, err := c.find(ctx, name)
		if err != nil {
			return "", err
		}
		switch state := handover.VolumeStateOf(volume.Annotations); {
		case state == handover.VolumeDiverged:
			return "", fmt.Errorf("node %s refuses: %s. If a pod still uses the original directory of claim %s, stop it first",
				node.Name, volume.Annotations[handover.AnnotationVolumeProblem], claim)
		case state == handover.VolumeMissing:
			return "", fmt.Errorf("node %s refuses: %s", node.Name, volume.Annotations[handover.AnnotationVolumeProblem])
		case state != handover.VolumeCreated:
			return "waiting for node " + node.Name, nil
		}
		return "", nil
	})
	if errors.Is(err, ErrStalled) {
		return fmt.Errorf("%w. Your consent is recorded, and takes effect when its agent is back", err)
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(c.Out, "Pods can use claim %s again.\n", claim)
	return err
}

func checkNoFill(volume *corev1.PersistentVolume, fills []volumebackup.Restore) error {
	for _, fill := range fills {
		if fill.Volume == volume.Name && !fill.Done && fill.Failures < 2 { // no command waits for it after that
			return fmt.Errorf("claim %s is being restored from a backup: see `sheepctl backup volumes`", replica.ClaimOf(volume))
		}
	}
	return nil
}

func checkAcceptance(volume *corev1.PersistentVolume, yes bool) error {
	node := resource.NodeOfVolume(volume)
	switch state := handover.VolumeStateOf(volume.Annotations); {
	case !resource.IsLocalData(volume):
		return fmt.Errorf("its volume %s is not of the class local", volume.Name)
	case state == handover.VolumeCreated, state == handover.VolumeNew:
		return fmt.Errorf("node %s reports no problem with its volume, so there is nothing to accept", node)
	case yes:
		return nil
	case volumemove.WaitOf(volume).Has(volumemove.WaitChoice):
		return fmt.Errorf("%s\nTo go on with the volume as it is on node %s, even if it is empty, give --yes",
			volumemove.WaitOf(volume).Choice, node)
	case state == handover.VolumeDiverged:
		return fmt.Errorf("its pods will go on without the writes that the present directory lacks. Node %s reports: %s. "+
			"To go on, give --yes", node, volume.Annotations[handover.AnnotationVolumeProblem])
	}
	return fmt.Errorf("its pods will start on an empty volume, unless node %s has the directory. To go on, give --yes", node)
}
