package certificate

import (
	"crypto/x509"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// annsRequest is of a key that nobody has any more, with the subject CN=ann.
const annsRequest = `-----BEGIN CERTIFICATE REQUEST-----
MIHIMHACAQAwDjEMMAoGA1UEAwwDYW5uMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcD
QgAEqiwq6GoOGB0E/MrpTzSQcSe2qxOl6GYJbqUYWEGTKRXzSOJ9mGU4zZL18Zxv
oddYUJYg7eVv5HDtmVb2Z2czTaAAMAoGCCqGSM49BAMCA0gAMEUCIQDFvkS/tsIS
w9TAPMgPh1jWAwc7InbJhIWsEz81KwRkqAIge7xCdhpG35c87ZNyV9qcF/j2UuNb
QkjWAmhkeaGoSI0=
-----END CERTIFICATE REQUEST-----
`

func TestApprovedUsersGetCertificates(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		made := func(name, signer string, seconds *int32, conditions ...certificatesv1.RequestConditionType) *certificatesv1.CertificateSigningRequest {
			r := &certificatesv1.CertificateSigningRequest{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: certificatesv1.CertificateSigningRequestSpec{
				Request: []byte(annsRequest), SignerName: signer, ExpirationSeconds: seconds, Usages: []certificatesv1.KeyUsage{certificatesv1.UsageClientAuth},
			}}
			r = plantest.Create(c, r)
			return plantest.Edit(c, r, func(r *certificatesv1.CertificateSigningRequest) {
				for _, t := range conditions {
					r.Status.Conditions = append(r.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{Type: t, Status: corev1.ConditionTrue})
				}
			})
		}
		const ours, approved = certificatesv1.KubeAPIServerClientSignerName, certificatesv1.CertificateApproved
		made("usual", ours, nil, approved)
		made("short", ours, ptr.To[int32](3600), approved)
		made("long", ours, ptr.To[int32](1<<30), approved)
		made("pending", ours, nil)
		made("denied", ours, nil, certificatesv1.CertificateDenied)
		made("failed", ours, nil, approved, certificatesv1.CertificateFailed)
		made("others", "example.com/any", nil, approved)
		c.Settle(Signer(func(r *x509.CertificateRequest, ttl time.Duration) ([]byte, error) {
			return []byte(r.Subject.CommonName + " for " + ttl.String()), nil
		}).plan)
		for name, want := range map[string]string{
			"usual": "ann for 8760h0m0s", "short": "ann for 1h0m0s", "long": "ann for 8760h0m0s", "pending": "", "denied": "", "failed": "", "others": "",
		} {
			r := plantest.Read(c, &certificatesv1.CertificateSigningRequest{ObjectMeta: metav1.ObjectMeta{Name: name}})
			if got := string(r.Status.Certificate); got != want {
				t.Errorf("%s: certificate %q, want %q", name, got, want)
			}
		}
		time.Sleep(requestTTL)
		c.Settle(Signer(nil).plan)
		if left := plantest.All[*certificatesv1.CertificateSigningRequest](c, res.CertificateRequests, ""); len(left) > 0 {
			t.Errorf("%d requests are kept for ever", len(left))
		}
	})
}
