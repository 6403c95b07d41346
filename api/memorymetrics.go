package api

import "github.com/prometheus/client_golang/prometheus"

// memoryMetrics is the collector of the memory budget.
type memoryMetrics struct {
	pools                []memoryPool // set before the first request
	used, limit, waiting *prometheus.Desc
	refused              *prometheus.CounterVec
}

func newMemoryMetrics() *memoryMetrics {
	labels := []string{"pool"}
	return &memoryMetrics{
		used:    prometheus.NewDesc("shepherd_api_memory_used_bytes", "Memory charged to requests, by pool of the memory budget.", labels, nil),
		limit:   prometheus.NewDesc("shepherd_api_memory_budget_bytes", "Size of each pool of the memory budget.", labels, nil),
		waiting: prometheus.NewDesc("shepherd_api_memory_requests_waiting", "Requests queued for the memory budget, by pool.", labels, nil),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shepherd_api_memory_requests_refused_total", Help: "Requests rejected or aborted at the memory budget, by pool.",
		}, labels),
	}
}

// Describe implements prometheus.Collector.
func (m *memoryMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.used
	ch <- m.limit
	ch <- m.waiting
	m.refused.Describe(ch)
}

// Collect implements prometheus.Collector.
func (m *memoryMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, p := range m.pools {
		used, capacity, waiting := p.Usage()
		ch <- prometheus.MustNewConstMetric(m.used, prometheus.GaugeValue, float64(used), p.name)
		ch <- prometheus.MustNewConstMetric(m.limit, prometheus.GaugeValue, float64(capacity), p.name)
		ch <- prometheus.MustNewConstMetric(m.waiting, prometheus.GaugeValue, float64(waiting), p.name)
	}
	m.refused.Collect(ch)
}
