package issuer

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	caKey = corev1.ServiceAccountRootCAKey
	// adopt in wire.AnnotationIssued hands a Secret over. Its certificate is served until there is a new one.
	adopt = "adopt"
	// certManagerName marks the Secrets of cert-manager.
	certManagerName = "cert-manager.io/certificate-name"
)

// tlsSecret is the Secret that a request names.
type tlsSecret struct {
	stored *corev1.Secret    // nil if there is none
	leaf   *x509.Certificate // nil without a valid key pair
	digest string
	// foreign is set unless it has what this controller wrote, or was handed over. Then it is never changed.
	foreign bool
	origin  string
}

// contentDigest covers the Secret's name too, so that a copy counts as the user's.
func contentDigest(s *corev1.Secret) string {
	return digest(s.Namespace, s.Name, string(s.Data[corev1.TLSCertKey]))
}

func (p *pass) readSecret(r *request) tlsSecret {
	stored := p.w.View.Get(fsm.Key{Resource: res.Secrets, Namespace: r.namespace, Name: r.secret})
	if stored == nil {
		return tlsSecret{}
	}
	return p.secrets.get(stored, func() tlsSecret {
		s, ok := plan.Decode[*corev1.Secret](p.w, stored)
		if !ok {
			return tlsSecret{foreign: true}
		}
		origin, written, _ := strings.Cut(s.Annotations[wire.AnnotationIssued], ".")
		out := tlsSecret{stored: s, digest: contentDigest(s), origin: origin}
		ours := written == out.digest && s.Annotations[certManagerName] == "" || s.Annotations[wire.AnnotationIssued] == adopt
		out.foreign = !ours || s.Type != corev1.SecretTypeTLS || ptr.Deref(s.Immutable, false)
		if pair, err := tls.X509KeyPair(s.Data[corev1.TLSCertKey], s.Data[corev1.TLSPrivateKeyKey]); err == nil {
			out.leaf = pair.Leaf
		}
		return out
	})
}

// covers reports whether the certificate is for all of the hosts.
func (s tlsSecret) covers(hosts []string) bool {
	return s.leaf != nil && !slices.ContainsFunc(hosts, func(host string) bool {
		return !slices.Contains(s.leaf.DNSNames, host) && s.leaf.VerifyHostname(host) != nil
	})
}

// writeSecret stores the record's chain and key. ca may be empty.
func (c *certificate) writeSecret(ca []byte) {
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: c.Namespace, Name: c.Secret}, Type: corev1.SecretTypeTLS, Data: map[string][]byte{}}
	if c.secret.stored != nil {
		s = c.secret.stored.DeepCopy()
	}
	s.Data[corev1.TLSCertKey], s.Data[corev1.TLSPrivateKeyKey] = c.Chain, c.Key
	if len(ca) > 0 {
		s.Data[caKey] = ca
	} else if bytes.Equal(s.Data[caKey], c.privateCA().root) { // any other is the user's
		delete(s.Data, caKey)
	}
	delete(s.Annotations, certManagerName)
	metav1.SetMetaDataAnnotation(&s.ObjectMeta, wire.AnnotationIssued, c.Origin+"."+contentDigest(s))
	if c.secret.stored != nil {
		c.change.Update(c.secret.stored, s)
		return
	}
	c.w.PrepareForCreate(s)
	c.change.IfNamespaceActive(c.Namespace).Create(s)
}
