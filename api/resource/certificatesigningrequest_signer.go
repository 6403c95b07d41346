package resource

import (
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
)

const (
	// maxSigningRequest limits the PEM of a request, in bytes.
	maxSigningRequest = 64 << 10
	// Smaller RSA keys are weak. TLS rejects larger ones, and the time to check a signature grows with
	// the square of the size.
	minKeyBits, maxKeyBits = 2048, 8192
)

// AwaitsUserCertificate reports whether the request is approved and waits for the cluster's signer.
func AwaitsUserCertificate(r *certificatesv1.CertificateSigningRequest) bool {
	return r.Spec.SignerName == certificatesv1.KubeAPIServerClientSignerName && len(r.Status.Certificate) == 0 &&
		requestCondition(r, certificatesv1.CertificateApproved) != nil && requestCondition(r, certificatesv1.CertificateFailed) == nil
}

// UserRequest parses a request for a user's client certificate. It returns an error if the request
// asks for other usages or for a reserved name.
func UserRequest(r *certificatesv1.CertificateSigningRequest) (*x509.CertificateRequest, error) {
	request, err := parseSigningRequest(r.Spec.Request)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(r.Spec.Usages, certificatesv1.UsageClientAuth) {
		return nil, fmt.Errorf("the certificate of a user needs the usage %q", certificatesv1.UsageClientAuth)
	}
	for _, usage := range r.Spec.Usages {
		switch usage {
		case certificatesv1.UsageClientAuth, certificatesv1.UsageDigitalSignature, certificatesv1.UsageKeyEncipherment:
		default:
			return nil, fmt.Errorf("the certificate of a user cannot have the usage %q", usage)
		}
	}
	if request.Subject.CommonName == "" {
		return nil, errors.New("its subject has no common name (CN), which is the user's name")
	}
	for _, name := range append([]string{request.Subject.CommonName}, request.Subject.Organization...) {
		if IsOwnName(name) {
			return nil, fmt.Errorf("%q is a reserved user or group name", name)
		}
	}
	return request, nil
}

// IsOwnName reports whether a user or group name is reserved for the cluster. No external identity may
// have such a name.
func IsOwnName(name string) bool {
	return strings.HasPrefix(name, "system:") || strings.HasPrefix(name, "shepherd:") || name == "shepherd-admin"
}

// parseSigningRequest reads PEM and checks that the sender holds the key.
func parseSigningRequest(text []byte) (*x509.CertificateRequest, error) {
	if len(text) > maxSigningRequest {
		return nil, fmt.Errorf("it has more than %d bytes", maxSigningRequest)
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE REQUEST" {
		return nil, errors.New("PEM block type must be CERTIFICATE REQUEST")
	}
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err
	}
	if key, ok := request.PublicKey.(*rsa.PublicKey); ok && (key.N.BitLen() < minKeyBits || key.N.BitLen() > maxKeyBits) {
		return nil, fmt.Errorf("its RSA key has %d bits, not %d to %d", key.N.BitLen(), minKeyBits, maxKeyBits)
	}
	return request, request.CheckSignature()
}
