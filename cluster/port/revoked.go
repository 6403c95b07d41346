package port

import (
	"crypto/x509"
	"errors"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Revoked reports whether an agent's certificate is revoked. It is called in handshakes,
// concurrently, and must be quick.
type Revoked func(node string, cert *x509.Certificate) bool

var errRevoked = errors.New("the node's certificate is revoked")

// SetRevoked makes the port treat revoked certificates as none: their connections carry no
// streams, and do not use up the limit of the node's next agent.
func (p *Port) SetRevoked(revoked Revoked) { p.revoked.Store(&revoked) }

func (p *Port) checkRevoked(id pki.Identity, cert *x509.Certificate) error {
	if revoked := p.revoked.Load(); revoked != nil && id.Role == pki.RoleAgent && (*revoked)(id.Name, cert) {
		return errRevoked
	}
	return nil
}

// CloseRevoked closes a node's connections whose certificate is revoked now, with the requests,
// watches and streams on them, and returns how many. An empty name means all nodes.
func (p *Port) CloseRevoked(node string) (closed int) {
	for _, g := range p.entrance.agents(node) {
		if p.checkRevoked(*g.identity, g.cert) != nil {
			_ = g.Close() // its owner notices that the connection is closed
			closed++
		}
	}
	return closed
}

// CloseAgents closes the connections of the agents whose certificate matches, and returns how many.
func (p *Port) CloseAgents(matches func(*x509.Certificate) bool) (closed int) {
	for _, g := range p.entrance.agents("") {
		if matches(g.cert) {
			_ = g.Close() // its owner notices that the connection is closed
			closed++
		}
	}
	return closed
}

// agents returns the connections of a node's agent, or of all agents.
func (e *entrance) agents(node string) (guests []*guest) {
	e.mu.Lock()
	defer e.mu.Unlock()
	groups := e.clients.groups
	if node != "" {
		groups = map[string]*connGroup{node: groups[pki.Identity{Role: pki.RoleAgent, Name: node}.String()]}
	}
	for _, p := range groups {
		if p == nil {
			continue
		}
		for place := p.guests.Front(); place != nil; place = place.Next() {
			if g := place.Value.(*guest); g.identity != nil && g.identity.Role == pki.RoleAgent {
				guests = append(guests, g)
			}
		}
	}
	return guests
}
