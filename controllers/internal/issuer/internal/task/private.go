package task

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	caLifetime      = 10 * 365 * 24 * time.Hour
	privateLifetime = 90 * 24 * time.Hour
	// backdate lets clients with a slow clock accept a new certificate.
	backdate = time.Hour
)

func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

func encodeCertificate(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: der})
}

// newCA generates a root with name constraints, so that a browser that trusts it cannot be given
// a tenant's certificate for a public site.
func newCA(now time.Time) (KeyPair, error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return KeyPair{}, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Shepherd private sites " + rand.Text()[:8]},
		// A year early, so that it stays valid if a clock that was ahead is corrected.
		NotBefore: now.AddDate(-1, 0, 0), NotAfter: now.Add(caLifetime),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		PermittedDNSDomainsCritical: true, PermittedDNSDomains: wire.PrivateDomains(),
		ExcludedIPRanges: []*net.IPNet{{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}, {IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return KeyPair{encodeCertificate(der), keyPEM}, err
}

// sign issues a server certificate from the private CA.
func sign(t Task) (KeyPair, error) {
	ca, err := loadCA(t)
	if err != nil {
		return KeyPair{}, fmt.Errorf("the Secret kube-system/%s: %w; replace it, or delete it to get a new CA", wire.PrivateCA, err)
	}
	key, keyPEM, err := newKey()
	if err != nil {
		return KeyPair{}, err
	}
	template := &x509.Certificate{
		DNSNames: t.Hosts, NotBefore: t.Now.Add(-backdate), NotAfter: t.Now.Add(min(privateLifetime, ca.Leaf.NotAfter.Sub(t.Now))),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return KeyPair{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return KeyPair{}, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Leaf)
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: t.Now}); err != nil {
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.CANotAuthorizedForThisName {
			err = fmt.Errorf("it is valid only for names under %s; use the issuer %s, or put a CA of your own into the Secret kube-system/%s",
				strings.Join(ca.Leaf.PermittedDNSDomains, ", "), wire.IssuerACME, wire.PrivateCA)
		}
		return KeyPair{}, err
	}
	chain := encodeCertificate(der)
	if !bytes.Equal(ca.Leaf.RawIssuer, ca.Leaf.RawSubject) { // an intermediate, which clients do not have
		for _, der := range ca.Certificate {
			chain = append(chain, encodeCertificate(der)...)
		}
	}
	return KeyPair{chain, keyPEM}, nil
}

// loadCA refuses the cluster's CAs and their intermediates: a site's certificate from one of those
// could pose as a server.
func loadCA(t Task) (tls.Certificate, error) {
	ca, err := tls.X509KeyPair(t.CA.Chain, t.CA.Key)
	switch {
	case err != nil:
		return ca, err
	case !ca.Leaf.IsCA:
		return ca, errors.New("its certificate is not a CA")
	case t.Now.Before(ca.Leaf.NotBefore) || t.Now.After(ca.Leaf.NotAfter):
		return ca, fmt.Errorf("its certificate is valid only from %s to %s", ca.Leaf.NotBefore.Format(time.DateOnly), ca.Leaf.NotAfter.Format(time.DateOnly))
	case len(bytes.TrimSpace(t.ClusterCAs)) == 0:
		return ca, nil
	}
	reserved, err := cert.ParseCertsPEM(t.ClusterCAs)
	if err != nil {
		return ca, fmt.Errorf("compare with the cluster's CA: %w", err)
	}
	chain, err := cert.ParseCertsPEM(t.CA.Chain)
	if err != nil {
		return ca, err
	}
	for _, own := range reserved {
		for _, c := range chain {
			key, ok := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
			if ok && key.Equal(own.PublicKey) || c.CheckSignatureFrom(own) == nil {
				return ca, errors.New("it is the cluster's own CA, or signed by it, which never signs for sites")
			}
		}
	}
	return ca, nil
}
