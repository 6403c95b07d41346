package simnet

import (
	"slices"
	"time"
)

// segment is how many bytes of a throttled write arrive together: one TLS record.
const segment = 16 << 10

// throttle is the bandwidth limit of one direction. Its queue has no limit and drops nothing.
type throttle struct {
	bitsPerSecond int
	each          bool
	busy          time.Time // until when the shared queue is sending
}

// Throttle limits one direction to a bandwidth. All connections share one FIFO queue, so a
// large write delays the pings after it, as a router with large buffers does.
func (s *Net) Throttle(from, to string, bitsPerSecond int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.throttles[[2]string{from, to}] = &throttle{bitsPerSecond: bitsPerSecond}
}

// ThrottleEach limits each connection of one direction by itself, as a proxy does. Nothing
// tells the sender then how much of its data still waits.
func (s *Net) ThrottleEach(from, to string, bitsPerSecond int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.throttles[[2]string{from, to}] = &throttle{bitsPerSecond: bitsPerSecond, each: true}
}

// transmit cuts data into chunks, with the times at which they have left. h is locked.
func (s *Net) transmit(h *half, data []byte) (chunks []chunk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, t := time.Now(), s.throttles[[2]string{h.from, h.to}]
	if t == nil {
		return []chunk{{data, now}}
	}
	busy := &t.busy
	if t.each {
		busy = &h.busy
	}
	if busy.Before(now) {
		*busy = now
	}
	for part := range slices.Chunk(data, segment) {
		*busy = busy.Add(time.Duration(len(part)) * 8 * time.Second / time.Duration(t.bitsPerSecond))
		chunks = append(chunks, chunk{part, *busy})
	}
	return chunks
}
