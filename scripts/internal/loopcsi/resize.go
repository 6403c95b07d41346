package main

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// resize grows the disk and the PersistentVolume of a claim, and leaves the rest to the node.
func (c *controller) resize(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	want, status := claim.Spec.Resources.Requests.Storage(), &claim.Status
	if status.Phase != corev1.ClaimBound || want.Cmp(*status.Capacity.Storage()) <= 0 {
		return nil
	}
	if want.Cmp(*status.AllocatedResources.Storage()) > 0 {
		status.AllocatedResources = claim.Spec.Resources.Requests
		return c.markResize(ctx, claim, corev1.PersistentVolumeClaimControllerResizeInProgress, corev1.PersistentVolumeClaimResizing)
	}
	if status.AllocatedResourceStatuses[corev1.ResourceStorage] != corev1.PersistentVolumeClaimControllerResizeInProgress {
		return nil
	}
	pv, err := c.core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if err := c.cloud.Do(cloud.Call{Method: cloud.Expand, Volume: pv.Spec.CSI.VolumeHandle, Size: want.Value()}, nil); err != nil {
		return err
	}
	pv.Spec.Capacity = claim.Spec.Resources.Requests
	if _, err := c.core.PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{}); err != nil {
		return err
	}
	return c.markResize(ctx, claim, corev1.PersistentVolumeClaimNodeResizePending, corev1.PersistentVolumeClaimFileSystemResizePending)
}

func (c *controller) markResize(ctx context.Context, claim *corev1.PersistentVolumeClaim, state corev1.ClaimResourceStatus, condition corev1.PersistentVolumeClaimConditionType) error {
	claim.Status.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: state}
	claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: condition, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	_, err := c.core.PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{})
	return err
}
