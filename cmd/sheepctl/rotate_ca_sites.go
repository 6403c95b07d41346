package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	certutil "k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/acmeaccount"
)

// rolloverWait limits the wait for the new keys of the ACME accounts.
const rolloverWait = 30 * time.Second

func systemSecrets(ctx context.Context, client kubernetes.Interface, kind corev1.SecretType) ([]corev1.Secret, error) {
	list, err := client.CoreV1().Secrets(metav1.NamespaceSystem).List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(kind)})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// accountKeys returns the key of each ACME account, by the name of its Secret.
func accountKeys(ctx context.Context, client kubernetes.Interface) (map[string][]byte, error) {
	secrets, err := systemSecrets(ctx, client, corev1.SecretTypeOpaque)
	keys := map[string][]byte{}
	for _, s := range secrets {
		if key := s.Data[acmeaccount.Key]; strings.HasPrefix(s.Name, acmeaccount.Prefix) && len(key) > 0 {
			keys[s.Name] = key
		}
	}
	return keys, err
}

// reportAccounts waits for the issuer, which replaces the keys when the CA is replaced.
func (r *caRotation) reportAccounts(ctx context.Context, client kubernetes.Interface) {
	unchanged := maps.Clone(r.accounts)
	_ = wait.PollUntilContextTimeout(ctx, caPoll, rolloverWait, true, func(ctx context.Context) (bool, error) {
		if now, err := accountKeys(ctx, client); err == nil { // after a failure, they count as unchanged
			maps.DeleteFunc(unchanged, func(name string, key []byte) bool { return !bytes.Equal(now[name], key) })
		}
		return len(unchanged) == 0, nil
	})
	for _, name := range slices.Sorted(maps.Keys(r.accounts)) {
		if unchanged[name] == nil {
			r.say("replaced the key of the ACME account kube-system/%s", name)
		} else {
			r.say("Warning: the ACME account kube-system/%s still has its old key. The leader replaces that as soon as it reaches "+
				"the account's CA, if a ConfigMap still names that CA", name)
		}
	}
}

// reportPrivateCA names the sites' CA, which only the operator can replace, because each visitor must trust its successor.
func (r *caRotation) reportPrivateCA(ctx context.Context, client kubernetes.Interface) {
	ca, err := client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, wire.PrivateCA, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return
	}
	var issued map[string][]string
	if err == nil {
		issued, err = privateSecrets(ctx, client, ca)
	}
	if err != nil {
		r.say("Warning: the CA of private sites, kube-system/%s, keeps its key, and its sites cannot be listed: %v", wire.PrivateCA, err)
		return
	}
	r.say("The CA of private sites, kube-system/%s, keeps its key. This replaces it and the sites' certificates; "+
		"visitors then need ca.crt from a site's new Secret:", wire.PrivateCA)
	commands := []string{"sheepctl delete secret -n kube-system " + wire.PrivateCA}
	for _, namespace := range slices.Sorted(maps.Keys(issued)) {
		commands = append(commands, fmt.Sprintf("sheepctl delete secret -n %s %s", namespace, strings.Join(issued[namespace], " ")))
	}
	r.say("  %s", strings.Join(commands, " && "))
}

// privateSecrets returns the names of the Secrets that the issuer has filled from the private CA, by namespace.
func privateSecrets(ctx context.Context, client kubernetes.Interface, ca *corev1.Secret) (map[string][]string, error) {
	records, err := systemSecrets(ctx, client, wire.CertificateSecretType)
	if err != nil {
		return nil, err
	}
	issued := map[string][]string{}
	for _, record := range records {
		var status wire.CertificateStatus
		isReadable := json.Unmarshal(record.Data[wire.CertificateStatusKey], &status) == nil
		if !isReadable || status.Issuer != wire.IssuerPrivate || !status.UnusedSince.IsZero() {
			continue
		}
		secret, err := client.CoreV1().Secrets(status.Namespace).Get(ctx, status.Secret, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if secret.Annotations[wire.AnnotationIssued] != "" && hasSigned(ca, secret) { // otherwise it has the user's own certificate
			issued[status.Namespace] = append(issued[status.Namespace], status.Secret)
		}
	}
	return issued, nil
}

// hasSigned takes two TLS Secrets.
func hasSigned(ca, site *corev1.Secret) bool {
	signer, errSigner := certutil.ParseCertsPEM(ca.Data[corev1.TLSCertKey])
	leaf, errLeaf := certutil.ParseCertsPEM(site.Data[corev1.TLSCertKey])
	return errSigner == nil && errLeaf == nil && leaf[0].CheckSignatureFrom(signer[0]) == nil
}
