package write

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/token"
	"github.com/shepherd-project/shepherd/fsm"
)

// fillTokenSecret puts a non-expiring token into a service account token Secret that has none yet.
// Programs outside the cluster log in with such tokens. The account becomes the Secret's owner.
func (w *write) fillTokenSecret(v *fsm.View, secret *corev1.Secret, uid types.UID) error {
	name := secret.Annotations[corev1.ServiceAccountNameKey]
	if secret.Type != corev1.SecretTypeServiceAccountToken || name == "" || len(secret.Data[corev1.ServiceAccountTokenKey]) > 0 ||
		ptr.Deref(secret.Immutable, false) || w.h.cfg.Tokens == nil {
		return nil
	}
	account, found, err := resource.Get[*corev1.ServiceAccount](w.h.cfg.Decoder, v, "serviceaccounts", secret.Namespace, name)
	if err != nil {
		return err
	}
	if !found {
		w.warn(fmt.Sprintf("the Secret gets no token: there is no ServiceAccount %q yet; change or create the Secret once it is there", name))
		return nil
	}
	root, _, err := resource.Get[*corev1.ConfigMap](w.h.cfg.Decoder, v, "configmaps", secret.Namespace, resource.RootCAConfigMap)
	if err != nil {
		return err
	}
	text, err := w.h.cfg.Tokens.IssueLasting(token.Subject{
		Namespace: secret.Namespace, Account: token.Ref{Name: name, UID: string(account.UID)}, Secret: &token.Ref{Name: secret.Name, UID: string(uid)},
	}, string(uid))
	if errors.Is(err, token.ErrTooEarly) {
		w.warn("the Secret gets no token: " + err.Error())
		return nil
	}
	if err != nil {
		return err
	}
	if secret.Data == nil {
		secret.Data = map[string][]byte{}
	}
	secret.Data[corev1.ServiceAccountTokenKey] = []byte(text)
	secret.Data[corev1.ServiceAccountNamespaceKey] = []byte(secret.Namespace)
	if root != nil {
		secret.Data[corev1.ServiceAccountRootCAKey] = []byte(root.Data[corev1.ServiceAccountRootCAKey])
	}
	secret.Annotations[corev1.ServiceAccountUIDKey] = string(account.UID)
	owner := metav1.OwnerReference{APIVersion: "v1", Kind: "ServiceAccount", Name: name, UID: account.UID, BlockOwnerDeletion: ptr.To(false)}
	secret.OwnerReferences = append(secret.OwnerReferences, owner)
	return nil
}
