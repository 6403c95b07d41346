package podsync

import (
	"sync"
	"time"
)

// pauseRecovery is how long a container may need after a pause for the requests that have queued up.
const pauseRecovery = 2 * time.Second

// pauseState says when a backup has paused a pod. It is safe for concurrent use.
type pauseState struct {
	mu     sync.Mutex
	active bool
	ended  time.Time
}

func (p *pauseState) set(active bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.active, p.ended = active, time.Now()
}

// since reports whether the pod was paused, or recovering, at any time since t.
func (p *pauseState) since(t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.active || t.Before(p.ended.Add(pauseRecovery))
}

// SetPaused says that a pod's containers are about to be frozen, or run again. Probes that fail meanwhile do not count.
func (r *Registry) SetPaused(uid string, paused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[uid]; w != nil {
		w.paused.set(paused)
	}
}
