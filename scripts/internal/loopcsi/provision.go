package main

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

const provisionedBy = "pv.kubernetes.io/provisioned-by"

func (c *controller) provision(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	class, err := c.storage.StorageClasses().Get(ctx, ptr.Deref(claim.Spec.StorageClassName, ""), metav1.GetOptions{})
	if err != nil {
		return err
	}
	pv := volumeFor(claim, class)
	if _, err := c.core.PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	if node := claim.Annotations["volume.kubernetes.io/selected-node"]; node != "" {
		if pv.Spec.NodeAffinity, err = c.topology(ctx, node); err != nil {
			return err
		}
	} else if *class.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer {
		return nil
	}
	call := cloud.Call{Method: cloud.Create, Volume: pv.Spec.CSI.VolumeHandle, Size: pv.Spec.Capacity.Storage().Value(),
		Block: *claim.Spec.VolumeMode == corev1.PersistentVolumeBlock}
	if from := claim.Spec.DataSource; from != nil {
		source, err := c.core.PersistentVolumeClaims(claim.Namespace).Get(ctx, from.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		call.Source = diskName(source)
	}
	if err := c.cloud.Do(call, nil); err != nil {
		return err
	}
	_, err = c.core.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	return err
}

func diskName(claim *corev1.PersistentVolumeClaim) string { return "disk-" + string(claim.UID) }

func volumeFor(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) *corev1.PersistentVolume {
	secret := func(use string) *corev1.SecretReference {
		key := "csi.storage.k8s.io/node-" + use + "-secret-"
		if class.Parameters[key+"name"] == "" {
			return nil
		}
		return &corev1.SecretReference{Name: class.Parameters[key+"name"], Namespace: class.Parameters[key+"namespace"]}
	}
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pvc-" + string(claim.UID), Annotations: map[string]string{provisionedBy: class.Provisioner}},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:                      claim.Spec.Resources.Requests,
			AccessModes:                   claim.Spec.AccessModes,
			VolumeMode:                    claim.Spec.VolumeMode,
			StorageClassName:              class.Name,
			MountOptions:                  class.MountOptions,
			PersistentVolumeReclaimPolicy: *class.ReclaimPolicy,
			ClaimRef:                      &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: class.Provisioner, VolumeHandle: diskName(claim), FSType: "ext4",
				NodeStageSecretRef: secret("stage"), NodePublishSecretRef: secret("publish"), NodeExpandSecretRef: secret("expand"),
			}},
		},
	}
}

// topology selects the nodes that have the same topology labels as the named one.
func (c *controller) topology(ctx context.Context, name string) (*corev1.VolumeNodeAffinity, error) {
	driver, err := c.registration(ctx, name)
	if err != nil {
		return nil, err
	}
	node, err := c.core.Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	var term corev1.NodeSelectorTerm
	for _, key := range driver.TopologyKeys {
		value, ok := node.Labels[key]
		if !ok {
			return nil, fmt.Errorf("node %s lacks topology label %s", name, key)
		}
		term.MatchExpressions = append(term.MatchExpressions, corev1.NodeSelectorRequirement{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{value}})
	}
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}}}, nil
}

// reclaim deletes a released volume once it has no attachment. Without ControllerPublishVolume, it does not wait.
func (c *controller) reclaim(ctx context.Context, pv *corev1.PersistentVolume) error {
	if pv.Annotations[provisionedBy] != c.cloud.Driver || pv.Status.Phase != corev1.VolumeReleased || pv.DeletionTimestamp != nil ||
		pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		return nil
	}
	if err := c.checkDetached(ctx, pv); err != nil {
		return err
	}
	if err := c.cloud.Do(cloud.Call{Method: cloud.Delete, Volume: pv.Spec.CSI.VolumeHandle}, nil); err != nil {
		return err
	}
	return c.core.PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{})
}
