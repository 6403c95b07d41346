package acmeserver

// limits are the exceptions to one account, and one order and certificate for each host.
type limits struct {
	late     int // how many requests for an order may have arrived after a leader has looked for them
	restores int
	searches int // how often a list of orders was read
}

// MayDelay allows one more order for each host. It is for a fault that can hold a request up for longer
// than the next leader waits for it. That leader must still have searched before the first order arrived.
// A change of the leader alone allows none.
func (s *Server) MayDelay() { s.limits.late++ }

// Restored allows one more of everything, because a backup lacks what came after it.
func (s *Server) Restored() { s.limits.restores++ }

func (s *Server) checkLimits(host string) {
	orders, certificates, limit, late := 0, 0, 1+s.limits.restores, s.limits.late
	for _, o := range s.orders {
		if o.host != host {
			continue
		}
		if orders++; o.chain != nil {
			certificates++
		}
		if s.limits.restores == 0 {
			late = min(late, o.missedBy)
		}
	}
	if orders > limit {
		s.Trace.Count("ACME orders that are repeated")
	}
	if len(s.accounts) > limit || certificates > limit || orders > limit+late {
		s.Trace.Failf("one order", "the CA has %d accounts, and %d orders and %d certificates for %q; %d orders may be late",
			len(s.accounts), orders, certificates, host, late)
	}
}
