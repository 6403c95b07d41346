package acmeserver

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"slices"
	"time"
)

// authority signs with a root certificate.
type authority struct {
	root    *x509.Certificate
	key     ed25519.PrivateKey
	created time.Time // the start of all certificates, so that no fault of the CA's clock changes them
}

func newAuthority() (*authority, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "simulated CA"}, IsCA: true, BasicConstraintsValid: true, NotBefore: now, NotAfter: now.AddDate(10, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return nil, err
	}
	root, err := x509.ParseCertificate(der)
	return &authority{root, private, now}, err
}

func (a *authority) sign(host string, request []byte) ([]byte, error) {
	csr, err := x509.ParseCertificateRequest(request)
	if err != nil {
		return nil, err
	}
	if !slices.Equal(csr.DNSNames, []string{host}) {
		return nil, fmt.Errorf("the request is for %q", csr.DNSNames)
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{DNSNames: csr.DNSNames, NotBefore: a.created, NotAfter: a.created.AddDate(0, 0, 90)}, a.root, csr.PublicKey, a.key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

// Verify returns nil if the chain is from this CA, is for the host, and matches the key.
func (a *authority) Verify(host string, chain, key []byte) error {
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AddCert(a.root)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots})
	return err
}
