package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// nodeIDAnnotation keeps the node's ID for the detach, when the CSINode may be gone.
const nodeIDAnnotation = "csi.alpha.kubernetes.io/node-id"

// finalizer is on each attachment, and on each PersistentVolume that was ever attached.
func (c *controller) finalizer() string {
	return "external-attacher/" + strings.ReplaceAll(c.cloud.Driver, ".", "-")
}

// syncAttachment takes one step: add the finalizer, attach, or detach and remove the finalizer.
func (c *controller) syncAttachment(ctx context.Context, a *storagev1.VolumeAttachment) error {
	finalizer := c.finalizer()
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
	if err := c.holdVolume(ctx, ptr.Deref(a.Spec.Source.PersistentVolumeName, "")); err != nil {
		return err
	}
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

func (c *controller) holdVolume(ctx context.Context, name string) error {
	pv, err := c.core.PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	if err != nil || slices.Contains(pv.Finalizers, c.finalizer()) {
		return err
	}
	pv.Finalizers = append(pv.Finalizers, c.finalizer())
	_, err = c.core.PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{})
	return err
}

// releaseVolume lets a deleted PersistentVolume go once it has no attachment.
func (c *controller) releaseVolume(ctx context.Context, pv *corev1.PersistentVolume) error {
	if pv.DeletionTimestamp == nil || !slices.Contains(pv.Finalizers, c.finalizer()) {
		return nil
	}
	if err := c.checkDetached(ctx, pv); err != nil {
		return err
	}
	pv.Finalizers = slices.DeleteFunc(pv.Finalizers, func(f string) bool { return f == c.finalizer() })
	_, err := c.core.PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{})
	return err
}

func (c *controller) checkDetached(ctx context.Context, pv *corev1.PersistentVolume) error {
	attachments, err := c.storage.VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, a := range attachments.Items {
		if ptr.Deref(a.Spec.Source.PersistentVolumeName, "") == pv.Name && !c.cloud.Direct {
			return fmt.Errorf("still attached to %s", a.Spec.NodeName)
		}
	}
	return nil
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
