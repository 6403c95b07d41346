package resource

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// DefaultAccount is the service account of pods that name none. Each namespace has
	// one.
	DefaultAccount = "default"
	// RootCAConfigMap holds the CA certificate of the API servers in each namespace, at the key RootCAKey.
	RootCAConfigMap = "kube-root-ca.crt"
	RootCAKey       = "ca.crt"

	// FeatureTokens is the feature that a Node declares if its agent projects service account tokens.
	FeatureTokens = "ServiceAccountTokens"

	// Kubernetes adds five random characters to tokenVolumePrefix. A fixed name lets replicas have equal specs.
	tokenVolumePrefix    = "kube-api-access-"
	tokenVolumeName      = tokenVolumePrefix + "token"
	tokenMountPath       = "/var/run/secrets/kubernetes.io/serviceaccount"
	tokenLifetimeSeconds = 60 * 60 // of the projected token
)

// PodTokensKey exists once new pods get service account tokens, which is when every server accepts
// them and every node can project them.
var PodTokensKey = reservation("podtokens/given")

// ErrNoAccount is wrapped when a pod names a service account that does not exist.
var ErrNoAccount = errors.New("it does not exist")

// UseAccount is ServiceAccount admission for a new pod. It copies the account's imagePullSecrets if
// the pod has none, and adds a token volume unless automountServiceAccountToken is false. The default
// account may be missing: a new namespace gets it shortly, and the pod's token waits for it.
// The Source is not used, and may be nil.
func UseAccount(d *Decoder, v *fsm.View, _ Source, pod *corev1.Pod) error {
	defaults.Value(&pod.Spec.ServiceAccountName, pod.Spec.DeprecatedServiceAccount)
	defaults.Value(&pod.Spec.ServiceAccountName, DefaultAccount)
	pod.Spec.DeprecatedServiceAccount = pod.Spec.ServiceAccountName
	account, found, err := Get[*corev1.ServiceAccount](d, v, "serviceaccounts", pod.Namespace, pod.Spec.ServiceAccountName)
	if err != nil {
		return err
	}
	given := v.Get(PodTokensKey) != nil
	if !found {
		if given && pod.Spec.ServiceAccountName != DefaultAccount {
			err := fmt.Errorf("error looking up service account %s/%s: %w", pod.Namespace, pod.Spec.ServiceAccountName, ErrNoAccount)
			return wire.WithCause(err, wire.CauseServiceAccount)
		}
		account = &corev1.ServiceAccount{}
	}
	if len(pod.Spec.ImagePullSecrets) == 0 {
		pod.Spec.ImagePullSecrets = slices.Clone(account.ImagePullSecrets)
	}
	wanted := pod.Spec.AutomountServiceAccountToken
	if wanted == nil {
		wanted = account.AutomountServiceAccountToken
	}
	if given && ptr.Deref(wanted, true) {
		mountToken(&pod.Spec)
	}
	return nil
}

// mountToken mounts the token volume in the containers that have no other mount at its path. A pod
// that was copied from another one has the volume already.
func mountToken(spec *corev1.PodSpec) {
	at := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return strings.HasPrefix(v.Name, tokenVolumePrefix) })
	name := tokenVolumeName
	if at >= 0 {
		name = spec.Volumes[at].Name
	}
	mounted := false
	podspec.EachContainer(spec, func(c *corev1.Container) {
		if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == tokenMountPath }) {
			return
		}
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, ReadOnly: true, MountPath: tokenMountPath})
		mounted = true
	})
	if !mounted || at >= 0 {
		return
	}
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
		Projected: &corev1.ProjectedVolumeSource{DefaultMode: ptr.To[int32](0o644), Sources: []corev1.VolumeProjection{
			{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", ExpirationSeconds: ptr.To[int64](tokenLifetimeSeconds)}},
			{ConfigMap: &corev1.ConfigMapProjection{
				LocalObjectReference: corev1.LocalObjectReference{Name: RootCAConfigMap},
				Items:                []corev1.KeyToPath{{Key: RootCAKey, Path: "ca.crt"}},
			}},
			{DownwardAPI: &corev1.DownwardAPIProjection{Items: []corev1.DownwardAPIVolumeFile{
				{Path: "namespace", FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.namespace"}},
			}}},
		}},
	}})
}
