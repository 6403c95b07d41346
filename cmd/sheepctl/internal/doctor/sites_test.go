package doctor

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

func TestSites(t *testing.T) {
	chain, key, err := cert.GenerateSelfSignedCertKey("shop.example.com", nil, nil) // for a year
	if err != nil {
		t.Fatal(err)
	}
	const day = 24 * time.Hour
	for want, tc := range map[string]struct {
		status, host string
		after        time.Duration
		err          error
	}{
		"ok 1 certificate(s) are valid":        {},
		"warning valid until":                  {after: 360 * day},
		"failed not valid now":                 {after: 400 * day},
		"not www.example.com":                  {host: "www.example.com"},
		"unknown not checked":                  {err: errors.New("timeout")},
		"its renewal is late":                  {status: `"renewAt": "2001-01-01T00:00:00Z"`},
		"renewed now RateLimited: wait":        {status: `"reason": "RateLimited", "problem": "wait"`},
		"a placeholder HostNotReachable: DNS.": {status: `"reason": "HostNotReachable", "problem": "DNS."`, err: apierrors.NewNotFound(corev1.Resource("secrets"), "web")},
	} {
		s := sites{ingresses: []*networkingv1.Ingress{{Spec: networkingv1.IngressSpec{TLS: []networkingv1.IngressTLS{{SecretName: "web", Hosts: strings.Fields(tc.host)}}}}}}
		var records []corev1.Secret
		if tc.status != "" {
			records = append(records, corev1.Secret{Data: map[string][]byte{"status": []byte(`{"secret": "web", "issuer": "acme", ` + tc.status + `}`)}})
		}
		s.findCertificates(records)
		s.certificates[0].secret, s.certificates[0].err = &corev1.Secret{Data: map[string][]byte{corev1.TLSCertKey: chain, corev1.TLSPrivateKeyKey: key}}, tc.err
		var r finding.Report
		s.judge(&r, time.Now().Add(tc.after))
		if got := fmt.Sprint(r.Findings); len(r.Findings) != 2 || !strings.Contains(got, want) || !strings.Contains(got, "failed no proxy serves it") {
			t.Errorf("want %q in %s", want, got)
		}
	}
}
