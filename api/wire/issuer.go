package wire

import "time"

// The values of AnnotationIssuer.
const (
	IssuerACME    = "acme"
	IssuerPrivate = "private"
)

// ACMEConfigMap, in kube-system, selects the ACME CA. The other constants are its keys.
const (
	ACMEConfigMap = "acme"

	// ACMEDirectory is the URL of the CA's directory. The default is DefaultACMEDirectory.
	ACMEDirectory = "directory"
	// ACMEAcceptedTerms is the directory URL of the CA whose terms an administrator has accepted.
	// The servers contact no other.
	ACMEAcceptedTerms = "accepted-terms-of"
	// ACMEEmail is the account's contact address.
	ACMEEmail = "email"
	// ACMETrust has the PEM certificates that verify the directory, in place of the system's.
	ACMETrust = "ca.crt"
	// ACMEPublicAddresses lists the IPs or CIDRs that forward to the ingress nodes, such as a NAT's.
	ACMEPublicAddresses = "public-addresses"
)

// DefaultACMEDirectory is Let's Encrypt.
const DefaultACMEDirectory = "https://acme-v02.api.letsencrypt.org/directory"

const (
	// PrivateCA names the Secret in kube-system with the CA of IssuerPrivate.
	PrivateCA = "ingress-ca"

	// CertificateSecretType is the type of the Secrets in kube-system that track one certificate each.
	CertificateSecretType = "shepherd.io/certificate"
	// CertificateStatusKey is the key of a CertificateStatus in such a Secret.
	CertificateStatusKey = "status"
	// CertificateEventSource is the source of the events about certificates.
	CertificateEventSource = "certificate-issuer"
)

// PrivateDomains returns the domains that no public CA certifies, and for which the generated
// private CA is valid.
func PrivateDomains() []string {
	return []string{"internal", "home.arpa", "local", "localhost", "lan", "home", "corp", "intranet", "private", "test"}
}

// CertificateStatus is the state of a certificate that the cluster issues into a Secret.
type CertificateStatus struct {
	Namespace string   `json:"namespace"`
	Secret    string   `json:"secret"`
	Issuer    string   `json:"issuer"`
	Hosts     []string `json:"hosts"`
	// RenewAt is when the present certificate is replaced.
	RenewAt time.Time `json:"renewAt,omitzero"`
	// Reason and Problem say why no certificate is issued now, and what to do.
	Reason  string `json:"reason,omitempty"`
	Problem string `json:"problem,omitempty"`
	// UnusedSince is set when nothing asks for the certificate any more.
	UnusedSince time.Time `json:"unusedSince,omitzero"`
}
