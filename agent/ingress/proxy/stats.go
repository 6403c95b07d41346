package proxy

import (
	"maps"
	"sync/atomic"
	"time"
)

// Buckets are the upper bounds of RouteStats.Durations, in seconds.
var Buckets = [...]float64{0.005, 0.025, 0.1, 0.25, 1, 2.5, 10, 60}

// Stats are the counters of one process.
type Stats struct {
	Connections        int    `json:"connections"`
	Requests           int    `json:"requests"` // in flight
	RefusedConnections uint64 `json:"refusedConnections"`
	Retries            uint64 `json:"retries"`
	DroppedLogLines    uint64 `json:"droppedLogLines"`
	// Routes has those with any request. "" counts the requests without a route.
	Routes map[string]RouteStats `json:"routes"`
}

// RouteStats count the finished requests of a route.
type RouteStats struct {
	Classes   [5]uint64            `json:"classes"`   // 1xx to 5xx
	Durations [len(Buckets)]uint64 `json:"durations"` // not cumulative
	Seconds   float64              `json:"seconds"`
	Bytes     uint64               `json:"bytes"` // of response bodies
}

type counters struct {
	classes             [5]atomic.Uint64
	durations           [len(Buckets)]atomic.Uint64
	microseconds, bytes atomic.Uint64
}

func (c *counters) add(status int, bytes int64, took time.Duration) {
	c.classes[min(max(status/100, 1), 5)-1].Add(1)
	c.bytes.Add(uint64(bytes))
	c.microseconds.Add(uint64(took.Microseconds()))
	for i, limit := range Buckets {
		if took.Seconds() <= limit {
			c.durations[i].Add(1)
			break
		}
	}
}

func (s *Server) stats() *Stats {
	stats := &Stats{Connections: s.connections.inUse(), Requests: s.requests.inUse(), RefusedConnections: s.refused.Load(),
		Retries: s.retries.Load(), DroppedLogLines: s.log.dropped.Load(), Routes: map[string]RouteStats{}}
	routes := s.routes.Load()
	all := map[string]*counters{"": routes.unrouted}
	for _, site := range routes.sites.All() {
		maps.Copy(all, site.counters)
	}
	for route, c := range all {
		r := RouteStats{Seconds: float64(c.microseconds.Load()) / 1e6, Bytes: c.bytes.Load()}
		for i := range r.Durations { // before the classes, so that no bucket exceeds their sum
			r.Durations[i] = c.durations[i].Load()
		}
		for i := range r.Classes {
			r.Classes[i] = c.classes[i].Load()
		}
		if r.Classes != [5]uint64{} {
			stats.Routes[route] = r
		}
	}
	return stats
}
