package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// nodeIDAnnotation keeps the node's ID for the detach, when the CSINode may be gone.
const nodeIDAnnotation = "csi.alpha.kubernetes.io/node-id"

// syncAttachment takes one step: add the finalizer, attach, or detach and remove the finalizer.
func (c *controller) syncAttachment(ctx context.Context, a *storagev1.VolumeAttachment) error {
	finalizer := "external-attacher/" + strings.ReplaceAll(c.cloud.Driver, ".", "-")
	held, deleted := slices.Contains(a.Finalizers, finalizer), a.DeletionTimestamp != nil
	switch {
	case a.Spec.Attacher != c.cloud.Driver, deleted && !held, !deleted && a.Status.Attached:
		return nil
	case c.cloud.Direct: // the external-attacher's trivial handler adds no finalizer
		a.Status.Attached = true
		_, err := c.storage.VolumeAttachments().UpdateStatus(ctx, a, metav1.UpdateOptions{})
		return err
	case deleted:
		if err := c.callFor(ctx, a, cloud.Detach, nil); err != nil {
			return err
		}
		a.Finalizers = slices.DeleteFunc(a.Finalizers, func(f string) bool { return f == finalizer })
	case held:
		return c.attach(ctx, a)
	default:
		driver, err := c.registration(ctx, a.Spec.NodeName)
		if err != nil {
			return err
		}
		metav1.SetMetaDataAnnotation(&a.ObjectMeta, nodeIDAnnotation, driver.NodeID)
		a.Finalizers = append(a.Finalizers, finalizer)
	}
	_, err := c.storage.VolumeAttachments().Update(ctx, a, metav1.UpdateOptions{})
	return err
}

func (c *controller) attach(ctx context.Context, a *storagev1.VolumeAttachment) error {
	failure := c.callFor(ctx, a, cloud.Attach, func(disk cloud.Attachment) error {
		a.Status = storagev1.VolumeAttachmentStatus{Attached: true, AttachmentMetadata: map[string]string{"serial": disk.Serial}}
		return nil
	})
	if failure != nil {
		a.Status = storagev1.VolumeAttachmentStatus{AttachError: &storagev1.VolumeError{Time: metav1.Now(), Message: failure.Error()}}
	}
	_, err := c.storage.VolumeAttachments().UpdateStatus(ctx, a, metav1.UpdateOptions{})
	return errors.Join(failure, err)
}

func (c *controller) callFor(ctx context.Context, a *storagev1.VolumeAttachment, method cloud.Method, part func(cloud.Attachment) error) error {
	pv, err := c.core.PersistentVolumes().Get(ctx, ptr.Deref(a.Spec.Source.PersistentVolumeName, ""), metav1.GetOptions{})
	if err != nil {
		return err
	}
	node, ok := strings.CutPrefix(a.Annotations[nodeIDAnnotation], nodeIDPrefix)
	if !ok {
		return fmt.Errorf("%q is not a node ID of this driver", node)
	}
	return c.cloud.Do(cloud.Call{Method: method, Volume: pv.Spec.CSI.VolumeHandle, Node: node}, part)
}
