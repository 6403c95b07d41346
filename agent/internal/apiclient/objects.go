package apiclient

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
