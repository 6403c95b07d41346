package network

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Connections through the Service default/kubernetes, or the cluster's VIP, are reset when their
// server leaves its endpoints. client-go sends everything over one HTTP/2 connection and takes 45 s to notice
// that it is dead, while a leader has 10 s to renew its Lease.

// apiDrain lets a server that shuts down finish the requests in flight.
const apiDrain = time.Second

// apiServers tracks which servers keep their connections.
type apiServers struct {
	left    map[service.Target]time.Time // when each left the endpoints; zero: it has not
	current []service.Target             // the clients of all other servers have been reset
}

// update returns the endpoints and the servers that still drain, in order. Without endpoints it
// returns none, and nothing is reset: clients have nowhere better to go. A silent machine finishes no
// request, so it does not drain.
func (a *apiServers) update(now time.Time, endpoints []service.Target, silent map[netip.Addr]bool) []service.Target {
	if len(endpoints) == 0 {
		return nil
	}
	next := map[service.Target]time.Time{}
	for server, left := range a.left {
		if left = cmp.Or(left, now); now.Sub(left) < apiDrain && !silent[server.IP] {
			next[server] = left
		}
	}
	for _, server := range endpoints {
		next[server] = time.Time{}
	}
	a.left = next
	return slices.SortedFunc(maps.Keys(next), service.Target.Compare)
}

// noticeServers adds the evidence against all servers but the current ones. It does so at first too, because
// a server may have left while no agent ran.
func (s *stack) noticeServers(now time.Time, plan *service.Plan) {
	servers := s.api.update(now, plan.Servers, plan.Silent)
	if len(servers) == 0 || slices.Equal(servers, s.api.current) {
		return
	}
	s.api.current = servers
	fronts := []service.Front{plan.API, plan.APIAtVIP}
	s.resets.add(&evidence{cause: "their API server has left the Service kubernetes", certain: true,
		goneEnd: func(f *flow) flowEnd {
			if f.replied && slices.Contains(fronts, f.front) && !slices.Contains(s.api.current, f.target) {
				return serverEnd
			}
			return neitherEnd
		}})
}
