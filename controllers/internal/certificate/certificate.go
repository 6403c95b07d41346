// Package certificate signs approved CertificateSigningRequests, and deletes those older than a day.
package certificate

import (
	"crypto/x509"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	// requestTTL is how long a CSR is kept. By then its requester has fetched the certificate, or
	// submits another.
	requestTTL = 24 * time.Hour
	// maxCertificateTTL is the longest and the default lifetime of a user's certificate.
	maxCertificateTTL = 365 * 24 * time.Hour
)

// Signer issues a client certificate with the given lifetime.
type Signer func(request *x509.CertificateRequest, ttl time.Duration) (certificate []byte, err error)

// Controller returns the CSR controller. If sign is nil, it only deletes old requests.
func Controller(c *config.Config, sign Signer) plan.Controller {
	return plan.Controller{
		Name:    "certificates",
		Period:  c.NamespacePeriod,
		Kinds:   []string{res.CertificateRequests},
		Affects: plan.AffectsItself,
		Sweeps:  []string{res.CertificateRequests},
		Plan:    sign.plan,
	}
}

// plan signs approved CSRs for client certificates, and deletes old CSRs. It leaves those for other
// signers unsigned.
func (sign Signer) plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for r := range plan.Each[*certificatesv1.CertificateSigningRequest](w, p, res.CertificateRequests) {
		left := requestTTL - w.Elapsed(r.CreationTimestamp.Time)
		if left <= 0 {
			p.Add((&plan.Change{}).Delete(r, w.Now))
			continue
		}
		p.RequeueAfter(left)
		if sign != nil && resource.AwaitsUserCertificate(r) {
			sign.issue(w, p, r)
		}
	}
	return p, w.Err
}

// issue plans the certificate, or the condition Failed.
func (sign Signer) issue(w *plan.World, p *plan.Plan, r *certificatesv1.CertificateSigningRequest) {
	updated := r.DeepCopy()
	request, err := resource.UserRequest(r)
	if err != nil {
		updated.Status.Conditions = append(updated.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{
			Type: certificatesv1.CertificateFailed, Status: corev1.ConditionTrue, Reason: "SignerValidationFailure", Message: err.Error(),
			LastUpdateTime: metav1.NewTime(w.Now), LastTransitionTime: metav1.NewTime(w.Now),
		})
		p.Add((&plan.Change{}).Update(r, updated))
		return
	}
	ttl := maxCertificateTTL
	if requested := r.Spec.ExpirationSeconds; requested != nil {
		ttl = min(ttl, time.Duration(*requested)*time.Second)
	}
	if updated.Status.Certificate, err = sign(request, ttl); err != nil {
		p.AddProblem(plan.ObjectError(r, err)) // of this server: the next pass tries again
		return
	}
	p.Add((&plan.Change{}).Update(r, updated))
}
