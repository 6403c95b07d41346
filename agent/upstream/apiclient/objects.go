package apiclient

import (
	"context"
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// Objects reads the objects that pods refer to. It reads the newest version unless the context
// comes from RefreshRounds.Share.
type Objects struct{ client *Client }

// ConfigMap implements volume.Objects.
func (o Objects) ConfigMap(ctx context.Context, namespace, name string) (*corev1.ConfigMap, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return readShared(ctx, "configmaps/"+namespace+"/"+name, func() (*corev1.ConfigMap, error) {
		return o.client.ConfigMaps(namespace).Get(ctx, name, metav1.GetOptions{})
	})
}

// Secret implements volume.Objects.
func (o Objects) Secret(ctx context.Context, namespace, name string) (*corev1.Secret, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return readShared(ctx, "secrets/"+namespace+"/"+name, func() (*corev1.Secret, error) {
		return o.client.Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
	})
}

// Claim implements volume.Claims.
func (o Objects) Claim(ctx context.Context, namespace, name string) (*corev1.PersistentVolumeClaim, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return o.client.Claims(namespace).Get(ctx, name, metav1.GetOptions{})
}

// Volume implements volume.Claims.
func (o Objects) Volume(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return o.client.Volumes().Get(ctx, name, metav1.GetOptions{})
}

// SetVolumeState implements volume.States.
func (o Objects) SetVolumeState(
	ctx context.Context, v *corev1.PersistentVolume, state handover.VolumeState, problem string,
) error {
	annotations := map[string]any{handover.AnnotationVolumeState: state, handover.AnnotationVolumeProblem: nil}
	if problem != "" {
		annotations[handover.AnnotationVolumeProblem] = problem
	}
	if record := v.Annotations[handover.AnnotationVolumeDirectory]; record != "" {
		annotations[handover.AnnotationVolumeDirectory] = record
	}
	return o.patchVolumeMetadata(ctx, v.Name, map[string]any{
		"uid": v.UID, "resourceVersion": v.ResourceVersion, "annotations": annotations,
	})
}

// ReportMove stores this node's report on the move of a volume.
func (o Objects) ReportMove(ctx context.Context, v *corev1.PersistentVolume, r volumemove.Report) error {
	return o.patchVolumeMetadata(ctx, v.Name, map[string]any{
		"uid": v.UID, "annotations": map[string]string{volumemove.AnnotationReport: r.String()},
	})
}

func (o Objects) patchVolumeMetadata(ctx context.Context, name string, metadata map[string]any) error {
	patch, err := json.Marshal(map[string]any{"metadata": metadata})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	_, err = o.client.Volumes().Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// DeleteVolume deletes a PersistentVolume. It fails with a conflict if the volume has changed since it was read.
func (o Objects) DeleteVolume(ctx context.Context, v *corev1.PersistentVolume) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return o.client.Volumes().Delete(ctx, v.Name, ifUnchanged(v))
}

// EraseForSpace is DeleteVolume for a deleted claim's volume whose disk needs the space. The history records that.
func (o Objects) EraseForSpace(ctx context.Context, v *corev1.PersistentVolume) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	request := o.client.rest.Delete().Resource("persistentvolumes").Name(v.Name).Param(deletedvolume.ParamForSpace, "true")
	return request.Body(new(ifUnchanged(v))).Do(ctx).Error()
}

func ifUnchanged(v *corev1.PersistentVolume) metav1.DeleteOptions {
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &v.UID, ResourceVersion: &v.ResourceVersion}}
}
