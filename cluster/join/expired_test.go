package join

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/pki/pkitest"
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
	for _, step := range []struct {
		by   time.Duration
		want error
	}{{400 * day, pki.ErrExpired}, {-200 * day, pki.ErrNotYet}} {
		d.solo.advance(step.by)
		if err := check(); !errors.Is(err, step.want) {
			t.Fatalf("the old certificate after a step of %v: %v, want %v", step.by, err, step.want)
		}
		if err := errors.Join(renew(), check()); err != nil {
			t.Fatalf("after a step of %v: %v", step.by, err)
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

func TestClockThatIsBehindSpoilsNoCertificate(t *testing.T) {
	h, err := OpenHome(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	now, epoch := time.Now(), time.Unix(0, 0)
	if err := errors.Join(h.Begin("a", "127.0.0.1:1", now), h.Complete(nil, 0, now)); err != nil {
		t.Fatal(err)
	}
	if renewed, err := h.RenewByLocalClock(nil, 0, epoch); renewed || err != nil {
		t.Errorf("in 1970: renewed %v, %v", renewed, err)
	}
	hosts := []string{"moved.example"}
	if err := h.Complete(hosts, 0, epoch); err != nil || !covers(h.Server, hosts) || h.Server.NeedsRenewal(now) || h.Admin.NeedsRenewal(now) {
		t.Errorf("with a new host in 1970: %v; the certificates end on %v and %v", err, h.Server.Leaf().NotAfter, h.Admin.Leaf().NotAfter)
	}
	later := now.Add(400 * day)
	if _, err := h.RenewByLocalClock(hosts, 0, later); err != nil || h.Server.NeedsRenewal(later) || h.Admin.NeedsRenewal(later) {
		t.Errorf("expired certificates were kept: %v", err)
	}
}

// TestRenewalNeedsANode: older leaders delete a Node without revoking its key.
func TestRenewalNeedsANode(t *testing.T) {
	d := newDoor(t)
	s := d.newSource("agent")
	res, _, err := d.join(d.token(pki.RoleAgent), s, agentRequest("w1"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Install([]byte(res.Certificate)), d.renew(s)); err != nil {
		t.Fatalf("right after the join: %v", err)
	}
	d.solo.advance(claimGrace)
	if err := d.renew(s); !errors.Is(err, ErrRefused) {
		t.Errorf("a Node that was never registered: %v", err)
	}
	d.createNode("w1")
	if err := d.renew(s); err != nil {
		t.Errorf("with a Node: %v", err)
	}
	d.deleteNode("w1")
	if err := d.renew(s); !errors.Is(err, ErrRefused) {
		t.Errorf("a deleted Node: %v", err)
	}
}

func TestFailedRenewalsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := pkitest.New(t)
		h := &AgentHome{Source: a.Source(pki.RoleAgent, "w1", 100*day, time.Now().Add(-60*day))}
		ctx, cancel := context.WithTimeout(t.Context(), maxRenewPause+renewAttempt*3/2) // it ends in the second attempt
		defer cancel()
		j := Client{DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
		err := h.KeepValid(ctx, j, a.Verifier(), localTime(func() []string { return []string{"down:1"} }))
		if n := h.RenewalFailures(); err != nil || n != 1 {
			t.Errorf("%d failures, want 1: %v", n, err)
		}
	})
}

// TestInvalidCertificateWaitsForNoSilentServer: the leases of fenced pods are running out.
func TestInvalidCertificateWaitsForNoSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, begun := pkitest.New(t), time.Now()
		h := &AgentHome{Source: a.Source(pki.RoleAgent, "w1", day, begun.Add(-2*day))}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		j := Client{DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
			if address == "second:1" {
				cancel()
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		err := h.KeepValid(ctx, j, a.Verifier(), localTime(func() []string { return []string{"silent:1", "second:1"} }))
		if waited := time.Since(begun); err != nil || waited != urgentTimeout {
			t.Errorf("the second server was asked after %v: %v", waited, err)
		}
	})
}
