package join

import (
	"crypto/x509"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Renew issues the certificates of the CA, of this server and of the
// administrator where half of their life has passed or it has not begun, the server's does
// not name all its hosts, or another key of the CA issues now. It reports whether one was. After an error the next call
// issues what is still missing.
func (h *Home) Renew(hosts []string, ttl time.Duration, now time.Time) (renewed bool, err error) {
	return h.renew(hosts, ttl, func(*x509.Certificate) time.Time { return now })
}

// RenewByLocalClock is Renew for a server that does not know the cluster time. Its clock may be
// far behind, so it dates no certificate before the one that it replaces.
func (h *Home) RenewByLocalClock(hosts []string, ttl time.Duration, now time.Time) (renewed bool, err error) {
	return h.renew(hosts, ttl, func(old *x509.Certificate) time.Time {
		if old != nil && now.Before(old.NotBefore) {
			return old.NotBefore.Add(pki.Backdate)
		}
		return now
	})
}

// renew judges and replaces each certificate at the time that timeFor returns for it.
func (h *Home) renew(hosts []string, ttl time.Duration, timeFor func(*x509.Certificate) time.Time) (renewed bool, err error) {
	if now := timeFor(h.CA.Certificate()); h.CA.NeedsRenewal(now) {
		if err := h.renewCA(now); err != nil {
			return false, err
		}
		renewed = true
	}
	if now := timeFor(h.Server.Leaf()); h.isDue(h.Server, now) || !covers(h.Server, hosts) {
		if err := h.issue(h.Server, pki.Request{Role: pki.RoleServer, Name: h.record.ID, Hosts: hosts, TTL: ttl}, now); err != nil {
			return false, err
		}
		renewed = true
	}
	if now := timeFor(h.Admin.Leaf()); h.isDue(h.Admin, now) {
		if err := h.issue(h.Admin, pki.Request{Role: pki.RoleAdmin, Name: pki.AdminUser, Generation: h.AdminGeneration(), TTL: ttl}, now); err != nil {
			return false, err
		}
		renewed = true
	}
	return renewed, nil
}

func (h *Home) isDue(s *pki.Source, now time.Time) bool {
	return s.NeedsRenewal(now) || !h.CA.IsIssuerOf(s.Leaf())
}

// Complete is RenewByLocalClock for a server that has just started. It issues nothing
// unless a certificate is missing, or lacks a host.
func (h *Home) Complete(hosts []string, ttl time.Duration, now time.Time) error {
	if h.Server.Leaf() != nil && h.Admin.Leaf() != nil && covers(h.Server, hosts) {
		return nil
	}
	_, err := h.RenewByLocalClock(hosts, ttl, now)
	return err
}

// RenewAdmin replaces the administrator's certificate if it has expired, for a tool that works on
// the directory of a stopped server.
func (h *Home) RenewAdmin(now time.Time) error {
	if leaf := h.Admin.Leaf(); leaf != nil && now.Before(leaf.NotAfter) {
		return nil
	}
	if h.CA.NeedsRenewal(now) {
		if err := h.renewCA(now); err != nil {
			return err
		}
	}
	return h.issue(h.Admin, pki.Request{Role: pki.RoleAdmin, Name: pki.AdminUser, Generation: h.AdminGeneration()}, now)
}

func (h *Home) renewCA(now time.Time) error {
	next, err := h.CA.Renewed(now)
	if err != nil {
		return err
	}
	if err := pki.SaveCA(h.pki(), next); err != nil {
		return err
	}
	return h.CA.Adopt(next)
}

func (h *Home) issue(s *pki.Source, req pki.Request, now time.Time) error {
	req.Public = s.Key().Public()
	cert, err := h.CA.Issue(req, now)
	if err != nil {
		return err
	}
	return s.Install(cert)
}

func covers(s *pki.Source, hosts []string) bool {
	leaf := s.Leaf()
	for _, h := range hosts {
		if leaf == nil || leaf.VerifyHostname(h) != nil {
			return false
		}
	}
	return true
}
