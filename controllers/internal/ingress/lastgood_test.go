package ingress

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// selfSigned returns a certificate that becomes valid after a delay.
func selfSigned(t *testing.T, host string, delay time.Duration) (chain, key []byte) {
	public, private, errKey := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{DNSNames: []string{host}, NotBefore: time.Now().Add(delay), NotAfter: time.Now().AddDate(1, 0, 0)}
	chain, errSign := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, errEncode := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(errKey, errSign, errEncode); err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

func TestCopyOfTheLastGoodCertificate(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, f *fixture) {
		name := routes.LastGoodName(routes.Name{Namespace: "other", Name: "tls"})
		secret := plantest.Create(f.Cluster, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "other", Name: "tls"}})
		put := func(host string, delay time.Duration) []byte {
			chain, key := selfSigned(t, host, delay)
			plantest.Edit(f.Cluster, secret, func(s *corev1.Secret) {
				s.Data = map[string][]byte{corev1.TLSCertKey: chain, corev1.TLSPrivateKeyKey: key}
			})
			return chain
		}
		publish := func() *networkingv1.Ingress {
			i := f.ingress("other", wire.IngressClass, "a.org")
			return plantest.Edit(f.Cluster, i, func(i *networkingv1.Ingress) { i.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "tls"}} })
		}
		want := func(when string, chain []byte, granted bool) {
			t.Helper()
			f.settle()
			var got []byte
			if s := plan.Lookup[*corev1.Secret](f.World(), res.Secrets, name.Namespace, name.Name); s != nil {
				got = s.Data[corev1.TLSCertKey]
			}
			if grants := f.grants(name.Namespace); !bytes.Equal(got, chain) || (grants[wire.GrantedSecrets] == name.Name) != granted {
				t.Fatalf("%s: the copy is right: %t; the grants are %v", when, bytes.Equal(got, chain), grants)
			}
		}
		i := publish()
		want("at first", put("a.org", 0), false)
		renewed := put("a.org", 0)
		want("after a renewal", renewed, false)
		put("b.org", 0)
		want("with another site's certificate", renewed, true)
		f.WantEvents(routes.ReasonCertificate, 1, "last good certificate")
		plantest.Edit(f.Cluster, secret, func(s *corev1.Secret) { s.Data = nil })
		f.elect()
		want("with a new leader", renewed, true)

		plantest.Remove(f.Cluster, i)
		want("without the Ingress", renewed, false)
		i = publish()
		f.settle()
		time.Sleep(unusedCopyLifetime)
		want("with a new Ingress", renewed, true)
		plantest.Remove(f.Cluster, i)
		want("without that", renewed, false)
		time.Sleep(unusedCopyLifetime)
		want("long after", nil, false)

		i = publish()
		corrected := put("a.org", 0)
		want("after a correction", corrected, false)
		early := put("a.org", time.Hour)
		want("with one that is not valid yet", corrected, true)
		time.Sleep(time.Hour)
		want("once that is valid", early, false)
		plantest.Remove(f.Cluster, i)
		plantest.Remove(f.Cluster, secret)
		f.settle()
		plantest.Remove(f.Cluster, plantest.Edit(f.Cluster, plantest.Namespace("other"), func(n *corev1.Namespace) { n.Spec.Finalizers = nil }))
		want("without the namespace", nil, false)
		if got := f.grants("other"); got != nil {
			t.Errorf("a deleted namespace keeps %v", got)
		}
	})
}
