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
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// DefaultAccount is the service account of pods that name none. Each namespace has
	// one.
	DefaultAccount = "default"
	// RootCAConfigMap holds, in each namespace, the certificate by which pods know the
	// API's servers, at the key RootCAKey.
	RootCAConfigMap = "kube-root-ca.crt"
	RootCAKey       = "ca.crt"

	// FeatureTokens is what a Node declares whose agent can give pods their tokens.
	FeatureTokens = "ServiceAccountTokens"
	// FeatureVolumes is what a Node declares whose agent knows claims and their volumes.
	FeatureVolumes = "PersistentVolumes"

	accountVolume = "kube-api-access-" // and five random characters
	accountPath   = "/var/run/secrets/kubernetes.io/serviceaccount"
	accountLife   = 60 * 60 // of its token, in seconds
)

// PodTokensKey exists from when on new pods get the token of their service account: every
// server accepts tokens, and every node can bring them to its pods.
var PodTokensKey = reservation("podtokens/given")

// ErrNoAccount is wrapped when a pod names a service account that does not exist.
var ErrNoAccount = errors.New("it does not exist")

// UseAccount gives a new pod what it has from its service account: the credentials for its
// images, if it names none itself, and a volume with a token for the API, unless the pod or
// the account does not want one. The default account may be missing: a new namespace gets
// it within moments, and the pod's token waits for it.
func UseAccount(d *Decoder, v *fsm.View, r Source, pod *corev1.Pod) error {
	defaults.SetDefault(&pod.Spec.ServiceAccountName, pod.Spec.DeprecatedServiceAccount)
	defaults.SetDefault(&pod.Spec.ServiceAccountName, DefaultAccount)
	pod.Spec.DeprecatedServiceAccount = pod.Spec.ServiceAccountName
	account, found, err := Get[*corev1.ServiceAccount](d, v, "serviceaccounts", pod.Namespace, pod.Spec.ServiceAccountName)
	if err != nil {
		return err
	}
	given := v.Get(PodTokensKey) != nil
	if !found {
		if given && pod.Spec.ServiceAccountName != DefaultAccount {
			return fmt.Errorf("error looking up service account %s/%s: %w", pod.Namespace, pod.Spec.ServiceAccountName, ErrNoAccount)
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
		mountAccount(r, &pod.Spec)
	}
	return nil
}

// mountAccount shows the account's volume to the containers that have nothing else at its
// path. A pod that was made from the manifest of another one has the volume already.
func mountAccount(r Source, spec *corev1.PodSpec) {
	at := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return strings.HasPrefix(v.Name, accountVolume) })
	name := ""
	if at >= 0 {
		name = spec.Volumes[at].Name
	} else {
		name = accountVolume + Suffix(r, suffixLength)
	}
	mounted := false
	podspec.EachContainer(spec, func(c *corev1.Container) {
		if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == accountPath }) {
			return
		}
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, ReadOnly: true, MountPath: accountPath})
		mounted = true
	})
	if !mounted || at >= 0 {
		return
	}
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
		Projected: &corev1.ProjectedVolumeSource{DefaultMode: ptr.To[int32](0o644), Sources: []corev1.VolumeProjection{
			{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", ExpirationSeconds: ptr.To[int64](accountLife)}},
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
