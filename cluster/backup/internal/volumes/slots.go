package volumes

import (
	"context"
	"errors"
	"sync"
)

// Limits of one server. restic opens five connections, and a transfer streams through small buffers.
const (
	maxTransfers, maxNodeTransfers = 32, 8
	// maxNodeRequests also counts those that wait, and polls and reports.
	maxNodeRequests = 64
)

var errBusy = errors.New("this node has too many requests for volume backups in flight")

// slots limits concurrent requests, for each node before all together. It is safe for concurrent use.
type slots struct {
	transfers chan struct{}

	mu    sync.Mutex
	nodes map[string]*nodeSlots
}

type nodeSlots struct {
	requests  int
	transfers chan struct{}
}

func newSlots() *slots {
	return &slots{transfers: make(chan struct{}, maxTransfers), nodes: map[string]*nodeSlots{}}
}

// enter counts a request.
func (s *slots) enter(node string) (leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.nodes[node]
	if n == nil {
		n = &nodeSlots{transfers: make(chan struct{}, maxNodeTransfers)}
		s.nodes[node] = n
	}
	if n.requests == maxNodeRequests {
		return nil, errBusy
	}
	n.requests++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		n.requests--
		if n.requests == 0 {
			delete(s.nodes, node)
		}
	}, nil
}

// acquire waits until a request that has entered may transfer data.
func (s *slots) acquire(ctx context.Context, node string) (release func(), err error) {
	s.mu.Lock()
	own := s.nodes[node].transfers
	s.mu.Unlock()
	select {
	case own <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case s.transfers <- struct{}{}:
		return func() { <-s.transfers; <-own }, nil
	case <-ctx.Done():
		<-own
		return nil, ctx.Err()
	}
}
