package join

import (
	"crypto/x509"
	"errors"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// TestRenewalNeedsOnlyTheKeyOfAMember: a certificate that has expired, or has not begun, is renewed
// while its Node exists.
func TestRenewalNeedsOnlyTheKeyOfAMember(t *testing.T) {
	d := newDoor(t)
	s := d.newSource("agent")
	res, _, err := d.join(d.token(pki.RoleAgent), s, agentRequest("w1"))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Install([]byte(res.Certificate)); err != nil {
		t.Fatal(err)
	}
	d.createNode("w1")
	j := Client{Servers: []string{d.address}}
	renew := func() error { return j.Renew(t.Context(), pki.NewVerifier(d.CA, nil), s) }
	check := func() error {
		_, err := pki.NewMemberVerifier(d.CA, d.solo.Now).Verify([]*x509.Certificate{s.Leaf()})
		return err
	}
	for _, step := range []time.Duration{400 * day, -200 * day} {
		d.solo.advance(step)
		if check() == nil {
			t.Fatalf("after a step of %v the old certificate is good for more than a renewal", step)
		}
		if err := errors.Join(renew(), check()); err != nil {
			t.Fatalf("after a step of %v: %v", step, err)
		}
	}
	d.deleteNode("w1")
	d.solo.advance(400 * day)
	if err := renew(); !errors.Is(err, ErrRefused) {
		t.Errorf("the expired certificate of a deleted Node: %v", err)
	}
}

func TestToolsGetAValidAdministrator(t *testing.T) {
	h, err := OpenHome(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	old := time.Now().AddDate(-11, 0, 0) // the CA's certificate has expired, too
	if err := errors.Join(h.Begin("a", "127.0.0.1:1", old), h.Complete(nil, 0, old), h.RenewAdmin(time.Now())); err != nil {
		t.Fatal(err)
	}
	if _, err := pki.NewVerifier(h.CA, time.Now).Verify([]*x509.Certificate{h.Admin.Leaf()}, pki.RoleAdmin); err != nil {
		t.Error(err)
	}
}
