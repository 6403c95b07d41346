package ingress

import (
	"bytes"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func TestCopyOfTheLastGoodCertificate(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, f *fixture) {
		name := routes.LastGoodName(routes.Name{Namespace: "other", Name: "tls"})
		secret := plantest.Create(f.Cluster, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "other", Name: "tls"}})
		put := func(host string) []byte {
			chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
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
		want("at first", put("a.org"), false)
		renewed := put("a.org")
		want("after a renewal", renewed, false)
		put("b.org")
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
		want("after a correction", put("a.org"), false)
		plantest.Remove(f.Cluster, i)
		plantest.Remove(f.Cluster, secret)
		f.settle()
		plantest.Remove(f.Cluster, plantest.Namespace("other"))
		want("without the namespace", nil, false)
		if got := f.grants("other"); got != nil {
			t.Errorf("a deleted namespace keeps %v", got)
		}
	})
}
