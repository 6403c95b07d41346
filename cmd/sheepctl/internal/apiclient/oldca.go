package apiclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// explainOldCA is for rest.Config.Wrap.
func explainOldCA(next http.RoundTripper) http.RoundTripper { return oldCAExplainer{next} }

type oldCAExplainer struct{ next http.RoundTripper }

// WrappedRoundTripper lets client-go find the dialer and the TLS settings.
func (t oldCAExplainer) WrappedRoundTripper() http.RoundTripper { return t.next }

// RoundTrip adds the remedy to the refusal of a server whose CA was replaced.
func (t oldCAExplainer) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	refusal, isRefusal := errors.AsType[*tls.CertificateVerificationError](err)
	if !isRefusal || !pki.IsFromReplacedCA(refusal.UnverifiedCertificates) {
		return resp, err
	}
	invalid, _ := errors.AsType[x509.CertificateInvalidError](err)
	if invalid.Reason != x509.TooManyIntermediates && !errors.As(err, new(x509.UnknownAuthorityError)) {
		return resp, err
	}
	return nil, fmt.Errorf("%w. %w, and this kubeconfig lacks the new one: copy admin.kubeconfig from a server again, "+
		"or ask an administrator for a new file", err, pki.ErrReplaced)
}
