package notify

import (
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/notification"
	"github.com/shepherd-project/shepherd/cluster/server/internal/notify/internal/target"
)

// health has the results of this term's deliveries. It is safe for concurrent use.
type health struct {
	mu      sync.Mutex
	results map[string]lastResult // by target ID
}

type lastResult struct {
	delivered time.Time
	failure   string
}

func (h *health) record(id string, now time.Time, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.results == nil {
		h.results = map[string]lastResult{}
	}
	if err != nil {
		h.results[id] = lastResult{h.results[id].delivered, err.Error()}
	} else {
		h.results[id] = lastResult{delivered: now}
	}
}

// keep forgets all other targets.
func (h *health) keep(targets []target.Target) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id := range h.results {
		if !slices.ContainsFunc(targets, func(t target.Target) bool { return t.ID == id }) {
			delete(h.results, id)
		}
	}
}

func (h *health) describe(t target.Target) notification.Target {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.results[t.ID]
	return notification.Target{Name: t.Name, Type: t.Type, Destination: t.Destination(), Delivered: r.delivered, Error: r.failure}
}
