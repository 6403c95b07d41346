package token

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// FillSecret completes a token Secret of the account. Programs outside the cluster log in with such Secrets.
//
// A Secret without a token gets one that does not expire, and the account becomes its owner. A Secret with
// such a token gets rootCA if it has no CA certificate. An immutable Secret stays as it is.
func (a *Authority) FillSecret(secret *corev1.Secret, account *corev1.ServiceAccount, rootCA string) error {
	if ptr.Deref(secret.Immutable, false) {
		return nil
	}
	isNew := len(secret.Data[corev1.ServiceAccountTokenKey]) == 0
	if isNew {
		if err := a.addToken(secret, account); err != nil {
			return fmt.Errorf("token for Secret %s: %w", secret.Name, err)
		}
	}
	isOurs := secret.Annotations[corev1.ServiceAccountUIDKey] == string(account.UID)
	lacksCA := len(secret.Data[corev1.ServiceAccountRootCAKey]) == 0
	if rootCA != "" && isOurs && (isNew || lacksCA) {
		secret.Data[corev1.ServiceAccountRootCAKey] = []byte(rootCA)
	}
	return nil
}

func (a *Authority) addToken(secret *corev1.Secret, account *corev1.ServiceAccount) error {
	text, err := a.IssueLasting(Subject{
		Namespace: secret.Namespace,
		Account:   Ref{Name: account.Name, UID: string(account.UID)},
		Secret:    &Ref{Name: secret.Name, UID: string(secret.UID)},
	}, string(secret.UID))
	if err != nil {
		return err
	}
	if secret.Data == nil {
		secret.Data = map[string][]byte{}
	}
	secret.Data[corev1.ServiceAccountTokenKey] = []byte(text)
	secret.Data[corev1.ServiceAccountNamespaceKey] = []byte(secret.Namespace)
	metav1.SetMetaDataAnnotation(&secret.ObjectMeta, corev1.ServiceAccountUIDKey, string(account.UID))
	if !slices.ContainsFunc(secret.OwnerReferences, func(r metav1.OwnerReference) bool { return r.UID == account.UID }) {
		secret.OwnerReferences = append(secret.OwnerReferences, metav1.OwnerReference{
			APIVersion: "v1", Kind: "ServiceAccount", Name: account.Name, UID: account.UID, BlockOwnerDeletion: new(false),
		})
	}
	return nil
}
