package port

import (
	"crypto/x509"
	"errors"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Revoked reports whether an agent's certificate is revoked. It is called in handshakes,
// concurrently, and must be quick.
type Revoked func(node string, cert *x509.Certificate) bool

var errRevoked = errors.New("the certificate is revoked")

// SetRevoked makes the port treat revoked certificates as none: their connections carry no
// streams, and do not use up the limit of the node's next agent.
func (p *Port) SetRevoked(revoked Revoked) { p.revoked.Store(&revoked) }

// SetRevokedAdmins is SetRevoked for administrators.
func (p *Port) SetRevokedAdmins(revoked func(*x509.Certificate) bool) { p.revokedAdmin.Store(&revoked) }

func (p *Port) checkRevoked(id pki.Identity, cert *x509.Certificate) error {
	if revoked := p.revoked.Load(); revoked != nil && id.Role == pki.RoleAgent && (*revoked)(id.Name, cert) {
		return errRevoked
	}
	if revoked := p.revokedAdmin.Load(); revoked != nil && id.Role == pki.RoleAdmin && (*revoked)(cert) {
		return errRevoked
	}
	return nil
}

// CloseRevoked closes a node's connections whose certificate is revoked now, with the requests,
// watches and streams on them, and returns how many. An empty name means all nodes.
//
// Invariant: no connection stays authenticated by a certificate that was revoked before this call. A
// handshake checks for revocation again after it has registered its connection. So either this call finds
// the connection, or the handshake sees the revocation.
func (p *Port) CloseRevoked(node string) (closed int) { return p.closeRevoked(pki.RoleAgent, node) }

// CloseRevokedAdmins is CloseRevoked for administrators.
func (p *Port) CloseRevokedAdmins() (closed int) { return p.closeRevoked(pki.RoleAdmin, "") }

func (p *Port) closeRevoked(role pki.Role, name string) (closed int) {
	for _, tc := range p.limiter.withRole(role, name) {
		if p.checkRevoked(*tc.identity, tc.cert) != nil {
			_ = tc.Close() // its owner notices that the connection is closed
			closed++
		}
	}
	return closed
}

// CloseAgents closes the connections of the agents whose certificate matches, and returns how many.
func (p *Port) CloseAgents(matches func(*x509.Certificate) bool) (closed int) {
	for _, tc := range p.limiter.withRole(pki.RoleAgent, "") {
		if matches(tc.cert) {
			_ = tc.Close() // its owner notices that the connection is closed
			closed++
		}
	}
	return closed
}

// CloseUntrusted closes the connections of all roles whose certificate is from a key that the CA no longer accepts, and
// returns how many. The invariant of CloseRevoked holds for it too.
func (p *Port) CloseUntrusted() (closed int) {
	for _, tc := range p.limiter.withCertificate() {
		if _, err := p.cfg.Verifier.Verify([]*x509.Certificate{tc.cert}); errors.Is(err, pki.ErrForeign) {
			_ = tc.Close() // its owner notices that the connection is closed
			closed++
		}
	}
	return closed
}

// withCertificate returns the connections that a certificate has authenticated.
func (l *connLimiter) withCertificate() (conns []*trackedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, set := range []*connSet{&l.clients, &l.servers} {
		for _, group := range set.groups {
			for element := group.conns.Front(); element != nil; element = element.Next() {
				if tc := element.Value.(*trackedConn); tc.identity != nil {
					conns = append(conns, tc)
				}
			}
		}
	}
	return conns
}

// withRole returns the connections of one identity, or for an empty name those of the whole role.
func (l *connLimiter) withRole(role pki.Role, name string) (conns []*trackedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	groups := l.clients.groups
	if name != "" {
		groups = map[string]*connGroup{name: groups[pki.Identity{Role: role, Name: name}.String()]}
	}
	for _, p := range groups {
		if p == nil {
			continue
		}
		for element := p.conns.Front(); element != nil; element = element.Next() {
			if tc := element.Value.(*trackedConn); tc.identity != nil && tc.identity.Role == role {
				conns = append(conns, tc)
			}
		}
	}
	return conns
}
