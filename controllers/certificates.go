package controllers

import (
	"crypto/x509"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	// requestLife is how long a request for a certificate is kept. Whoever asked has
	// fetched the answer by then, or asks again.
	requestLife = 24 * time.Hour
	// userLife is the longest life of a user's certificate, and that of one for which
	// nothing else was asked.
	userLife = 365 * 24 * time.Hour
)

// IssueUser signs the certificate of a user of the API.
type IssueUser func(request *x509.CertificateRequest, life time.Duration) (certificate []byte, err error)

// signer issues a client certificate with the given lifetime.
type signer func(request *x509.CertificateRequest, life time.Duration) (certificate []byte, err error)

// certificateController returns the CSR controller. If sign is nil, it only deletes old requests.
func certificateController(c *Config, sign signer) controller {
	return controller{
		name:    "certificates",
		period:  c.NamespacePeriod,
		kinds:   []string{resCertificateRequests},
		affects: affectsItself,
		sweeps:  []string{resCertificateRequests},
		plan:    sign.plan,
	}
}

// plan signs approved requests for certificates of users, and removes old requests.
// Those to other signers are for others to sign.
func (sign signer) plan(w *world) (*plan, error) {
	p := &plan{}
	for r := range each[*certificatesv1.CertificateSigningRequest](w, p, resCertificateRequests) {
		left := requestLife - w.elapsed(r.CreationTimestamp.Time)
		if left <= 0 {
			p.add((&change{}).delete(r, w.now))
			continue
		}
		p.again(left)
		if sign != nil && resource.AwaitsUserCertificate(r) {
			sign.answerRequest(w, p, r)
		}
	}
	return p, w.err
}

// answerRequest plans the certificate, or the reason why there will be none.
func (sign signer) answerRequest(w *world, p *plan, r *certificatesv1.CertificateSigningRequest) {
	answered := r.DeepCopy()
	request, err := resource.UserRequest(r)
	if err != nil {
		answered.Status.Conditions = append(answered.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{
			Type: certificatesv1.CertificateFailed, Status: corev1.ConditionTrue, Reason: "SignerValidationFailure", Message: err.Error(),
			LastUpdateTime: metav1.NewTime(w.now), LastTransitionTime: metav1.NewTime(w.now),
		})
		p.add((&change{}).update(r, answered))
		return
	}
	life := userLife
	if asked := r.Spec.ExpirationSeconds; asked != nil {
		life = min(life, time.Duration(*asked)*time.Second)
	}
	if answered.Status.Certificate, err = sign(request, life); err != nil {
		p.problem(describe(r, err)) // of this server: the next pass tries again
		return
	}
	p.add((&change{}).update(r, answered))
}
