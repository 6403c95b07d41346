package pki

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// frontProxyName is the common name of the front-proxy client certificate.
const frontProxyName = "front-proxy-client"

// FrontProxy is the CA by which extension API servers know that a request comes from a server, and
// so trust its identity headers. It is separate from the cluster CA, and signs no key that comes
// from outside: no token or CSR yields its certificate. It is safe for concurrent use.
type FrontProxy struct {
	key  *ecdsa.PrivateKey
	root *x509.Certificate
}

// FrontProxy derives the front-proxy CA from the cluster CA's key. Every server gets the same
// certificate, byte for byte, so nothing is stored or distributed.
func (ca *CA) FrontProxy() (*FrontProxy, error) {
	issuer := ca.issuer()
	if issuer.key == nil {
		return nil, errors.New("derive the front-proxy CA: the CA key is not on this machine")
	}
	key, err := issuer.deriveKey("shepherd-front-proxy/1")
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "shepherd-front-proxy-ca-" + ca.clusterID},
		NotBefore: caBeginning, NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // RFC 5280: no expiry
		KeyUsage: x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
	}
	der, err := x509.CreateCertificate(nil, tmpl, tmpl, key.Public(), key) // no random source: RFC 6979
	if err != nil {
		return nil, fmt.Errorf("sign the front-proxy CA certificate: %w", err)
	}
	root, err := x509.ParseCertificate(der)
	return &FrontProxy{key: key, root: root}, err
}

// CertPEM is the front-proxy CA's certificate.
func (f *FrontProxy) CertPEM() []byte { return encodeCert(f.root.Raw) }

// Client issues a client certificate with a new key.
func (f *FrontProxy) Client(now time.Time) (*tls.Certificate, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: newSerial(), Subject: pkix.Name{CommonName: frontProxyName}, NotBefore: now.Add(-Backdate), NotAfter: now.Add(DefaultTTL),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, f.root, key.Public(), f.key)
	if err != nil {
		return nil, fmt.Errorf("issue the front-proxy certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}
