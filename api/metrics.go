package api

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics are what the server counts.
type metrics struct {
	requests *requestMetrics
	panics   prometheus.Counter
	events   prometheus.Counter
	wakeups  prometheus.Counter
	slow     prometheus.Counter
	expired  prometheus.Counter
	flows    flowMetrics
	memory   *memoryMetrics
}

// flowMetrics count by flow.
type flowMetrics struct {
	underWay, waiting *prometheus.GaugeVec
	refused           *prometheus.CounterVec
	waited            *prometheus.HistogramVec
}

func newFlowMetrics() flowMetrics {
	labels := []string{"flow"}
	return flowMetrics{
		underWay: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "shepherd_api_flow_requests_in_flight", Help: "Requests in flight, including watches and logs, by flow.",
		}, labels),
		waiting: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "shepherd_api_flow_requests_waiting", Help: "Requests waiting in the fair queue, by flow.",
		}, labels),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shepherd_api_flow_requests_refused_total", Help: "Requests rejected at the per-client concurrency limit, by flow.",
		}, labels),
		waited: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "shepherd_api_flow_wait_seconds", Help: "Queue wait time of requests that were queued, by flow.",
			Buckets: []float64{.001, .01, .1, 1, 10},
		}, labels),
	}
}

// collectors returns the metrics to register.
func (m *flowMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.underWay, m.waiting, m.refused, m.waited}
}

// wait counts a wait for a turn; the result ends it.
func (m *flowMetrics) wait(f flow) (end func()) {
	begun, waiting := time.Now(), m.waiting.WithLabelValues(f.String())
	waiting.Inc()
	return func() {
		waiting.Dec()
		m.waited.WithLabelValues(f.String()).Observe(time.Since(begun).Seconds())
	}
}

func newMetrics(registry *prometheus.Registry) (*metrics, error) {
	m := &metrics{
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shepherd_api_panics_total", Help: "Panics caught in requests.",
		}),
		events: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shepherd_api_watch_events_total", Help: "Watch events sent, without bookmarks.",
		}),
		wakeups: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shepherd_api_watch_wakeups_total", Help: "Watch wakeups caused by changes.",
		}),
		slow: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shepherd_api_slow_watchers_total", Help: "Watches closed because the client did not read.",
		}),
		expired: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shepherd_api_expired_watches_total", Help: "Watches closed with 410 because their unread events were compacted.",
		}),
		requests: newRequestMetrics(),
		flows:    newFlowMetrics(),
		memory:   newMemoryMetrics(),
	}
	for _, c := range slices.Concat(m.requests.collectors(), m.flows.collectors(),
		[]prometheus.Collector{m.panics, m.events, m.wakeups, m.slow, m.expired, m.memory}) {
		if err := registry.Register(c); err != nil {
			return nil, fmt.Errorf("api: register metrics: %w", err)
		}
	}
	return m, nil
}
