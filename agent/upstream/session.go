package upstream

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
)

// maxSessions is how many TLS sessions a pool keeps.
const maxSessions = 16

// sessionSlot holds the TLS session of one server and one client certificate, because full handshakes
// are the largest cost of a reconnect. A resumed session presents the certificate with which it began,
// so it must not outlive a renewal. Both sides check the certificates of a resumed session as they do
// those of a new one.
type sessionSlot struct {
	cache tls.ClientSessionCache
	key   string
}

// sessionSlot returns the slot for a server and the certificate that cfg presents now.
func (p *Pool) sessionSlot(addr string, cfg *tls.Config) (_ sessionSlot, err error) {
	var own *tls.Certificate
	if cfg.GetClientCertificate != nil {
		if own, err = cfg.GetClientCertificate(&tls.CertificateRequestInfo{}); err != nil {
			return sessionSlot{}, fmt.Errorf("client certificate: %w", err)
		}
	} else if len(cfg.Certificates) > 0 {
		own = &cfg.Certificates[0]
	}
	if own == nil || len(own.Certificate) == 0 {
		return sessionSlot{p.sessions, addr}, nil
	}
	return sessionSlot{p.sessions, fmt.Sprintf("%s %x", addr, sha256.Sum256(own.Certificate[0]))}, nil
}

func (s sessionSlot) Get(string) (*tls.ClientSessionState, bool) { return s.cache.Get(s.key) }

// Put ignores the deletion that package tls requests after every failed handshake: a server that
// was too slow for this one should get a cheap one next. See forget.
func (s sessionSlot) Put(_ string, session *tls.ClientSessionState) {
	if session != nil {
		s.cache.Put(s.key, session)
	}
}

// forget makes the next handshake a full one.
func (s sessionSlot) forget() { s.cache.Put(s.key, nil) }
