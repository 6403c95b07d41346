package pki

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"testing"
	"time"
)

func TestWhichDatesAServerChecks(t *testing.T) {
	ca := testCA(t)
	for role, want := range map[Role][2]error{
		RoleServer: {nil, nil}, RoleAdmin: {nil, ErrExpired}, RoleAgent: {ErrNotYet, ErrExpired}, RoleUser: {ErrNotYet, ErrExpired},
	} {
		chain := []*x509.Certificate{issue(t, ca, Request{Role: role, Name: "a"}, now)}
		for i, when := range []time.Time{now.AddDate(0, 0, -200), now.AddDate(0, 0, 400)} {
			if _, err := NewMemberVerifier(ca, at(when)).Verify(chain); !errors.Is(err, want[i]) {
				t.Errorf("%s at %v: %v, want %v", role, when, err, want[i])
			}
		}
	}
}

// Earlier releases let the CA begin two days before the first server's clock.
func TestCAFromTheFutureIsRenewed(t *testing.T) {
	ca := testCA(t)
	tmpl := *ca.Certificate()
	tmpl.NotBefore, tmpl.NotAfter = now.AddDate(0, 0, 198), now.AddDate(0, 0, 200).Add(caTTL)
	der, err := x509.CreateCertificate(rand.Reader, &tmpl, &tmpl, ca.issuer().key.Public(), ca.issuer().key)
	if err != nil {
		t.Fatal(err)
	}
	if ca, err = ParseCA(encodeCert(der), ca.KeyPEM()); err != nil || !ca.NeedsRenewal(now) {
		t.Fatalf("it needs no renewal: %v", err)
	}
	renewed, err := ca.Renewed(now)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(renewed.Certificate())
	if _, err := issue(t, ca, Request{Role: RoleServer, Name: "a"}, now).Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now}); err != nil {
		t.Error(err)
	}
	if renewed.NeedsRenewal(now) || renewed.Pin() != ca.Pin() || !renewed.Certificate().NotAfter.Equal(ca.Certificate().NotAfter) {
		t.Error("the renewed certificate is due again, has another key or ends earlier")
	}
}
