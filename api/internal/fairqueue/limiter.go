package fairqueue

import (
	"sync"
)

// Limiter divides something scarce among clients, without knowing how many will come:
// no client may hold more than what is still free. So one client alone can take half,
// two can take a third each, and so on, and the next client always finds as much as
// each of the others has. It is safe for concurrent use.
type Limiter struct {
	mu   sync.Mutex
	free int64            // guarded by mu, as what follows
	held map[string]int64 // by who holds it; nothing is not listed
}

func NewLimiter(all int64) *Limiter { return &Limiter{free: all, held: map[string]int64{}} }

// TryAcquire gives n to somebody, and reports false if that would be more than its share.
func (s *Limiter) TryAcquire(payer string, n int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held[payer]+n > s.free-n {
		return false
	}
	s.free -= n
	s.held[payer] += n
	return true
}

// Release returns n of what somebody has taken.
func (s *Limiter) Release(payer string, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free += n
	if s.held[payer] -= n; s.held[payer] == 0 {
		delete(s.held, payer)
	}
}

// HeldBy is how much somebody has.
func (s *Limiter) HeldBy(payer string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[payer]
}
