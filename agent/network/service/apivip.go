package service

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/wire"
)

// apiAtVIP makes the API's port of the cluster's VIP one more frontend of the Service default/kubernetes.
// TLS ends at the server, so a client gains no identity from the node that forwards it.
//
// A healthy server on this machine gets all connections, and sees the clients' addresses. Otherwise a hash
// of the client chooses, so that its requests reach one server. If no server is an endpoint, because all
// advertise host names, the port is left to a server on this machine.
func (p *planner) apiAtVIP() {
	s := p.state.services[Name{wire.IngressNamespace, wire.IngressService}]
	if s == nil || !s.API.IsValid() || !p.family.Has(s.API.Addr()) || len(p.out.Servers) == 0 {
		return
	}
	f, owner := FrontAt(s.API.Addr(), unix.IPPROTO_TCP, s.API.Port()), p.owners[p.out.API]
	if !p.claim(f, owner.Service, owner.Port) {
		return
	}
	targets := p.out.Servers
	if i := slices.IndexFunc(targets, func(t Target) bool { return slices.Contains(p.addresses, t.IP) }); i >= 0 {
		targets = targets[i : i+1]
	}
	p.add(&p.out.Fronts, f, targets, &Service{Sticky: true}, 0)
	p.out.APIAtVIP = f
}
