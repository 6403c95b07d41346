package pki

import (
	"crypto/x509"
	"errors"
	"strings"
)

// anyGeneration marks a certificate that no rotation revokes; see EphemeralAdmin.
const anyGeneration = "any"

// AdminCredential is the part of an administrator's certificate that a rotation depends on.
//
// A cluster has one current generation of administrator credentials, which is "" at first. A
// rotation names the next generation after a key that its caller has just made. So nobody can
// obtain a certificate of a generation before it begins, and the certificate for that key is valid
// both before and after the rotation: its holder is never locked out.
type AdminCredential struct {
	// Generation was current when the certificate was issued.
	Generation string
	// Key is the hash of the certificate's key.
	Key string
}

// AdminCredentialOf reads a certificate, which the caller must have verified.
func AdminCredentialOf(cert *x509.Certificate) AdminCredential {
	return AdminCredential{Generation: cert.Subject.SerialNumber, Key: strings.TrimPrefix(CertKeyHash(cert), "sha256:")}
}

// ValidIn reports whether the credential is accepted while that generation is current.
func (c AdminCredential) ValidIn(generation string) bool {
	return c.Generation == generation || c.Key == generation || c.Generation == anyGeneration
}

// EphemeralAdmin returns an administrator's certificate that is valid in every generation, with the
// dates of another certificate. It is for a stopped or damaged server, which asks its peers and may
// have missed a rotation. The key must stay in memory: never call Install or PEM on the result.
func (ca *CA) EphemeralAdmin(dates *x509.Certificate) (*Source, error) {
	if dates == nil {
		return nil, errors.New("this server has no certificate yet")
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	issued := dates.NotBefore.Add(Backdate)
	certPEM, err := ca.Issue(Request{Role: RoleAdmin, Name: AdminUser, Generation: anyGeneration, Public: key.Public(), TTL: dates.NotAfter.Sub(issued)}, issued)
	if err != nil {
		return nil, err
	}
	s := &Source{key: key}
	s.cert, err = s.parse(certPEM)
	return s, err
}
