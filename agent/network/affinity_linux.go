package network

import (
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// pruneSessions ends the affinity sessions whose endpoint has left the plan. The kernel's dump
// can miss elements of a map that changes, so the next sync prunes again until it finds none.
func (s *stack) pruneSessions() error {
	if !s.plan.HasSessions() || !s.pruneAgain && (s.plan == s.conntrackPlan || s.plan.KeepsSessions(s.conntrackPlan)) {
		return nil
	}
	pods := s.ipam.network()
	inside := func(ip netip.Addr) bool {
		return pods.Contains(ip) || ip.IsLoopback() || slices.Contains(s.addresses, ip)
	}
	s.pruneAgain = s.plan != s.conntrackPlan
	err := s.writer().Prune(service.SetSessions, func(session nft.Element) bool {
		allowed := s.plan.AllowsSession(session, inside)
		s.pruneAgain = s.pruneAgain || !allowed
		return allowed
	})
	s.pruneAgain = s.pruneAgain || err != nil
	return err
}
