package pki

import (
	"strings"
	"testing"
	"time"
)

// Servers sign for each other without having exchanged anything: their keys follow from
// the CA's, whatever its certificate is. Each period has its own.
func TestSigningKeysFollowFromTheCA(t *testing.T) {
	ca, err := NewCA(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	elsewhere, err := ParseCA(ca.CertPEM(), ca.KeyPEM())
	if err != nil {
		t.Fatal(err)
	}
	first, err := ca.SigningKey(7)
	if err != nil {
		t.Fatal(err)
	}
	if same, err := elsewhere.SigningKey(7); err != nil || !same.Equal(first) {
		t.Errorf("another server has another key (%v)", err)
	}
	if next, err := ca.SigningKey(8); err != nil || next.Equal(first) {
		t.Errorf("the next period has the same key (%v)", err)
	}
	if first.Equal(ca.issuer().key) {
		t.Error("tokens are signed with the CA's own key")
	}
	public, err := ParseCA(ca.CertPEM(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := public.SigningKey(7); err == nil || !strings.Contains(err.Error(), "key is not on this machine") {
		t.Errorf("a signing key without the CA's key: %v", err)
	}
}
