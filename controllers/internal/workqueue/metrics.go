package workqueue

import "github.com/prometheus/client_golang/prometheus"

// Metrics describe all queues, under the names of Kubernetes' work queues. They are safe for
// concurrent use.
type Metrics struct {
	adds  *prometheus.CounterVec
	depth *prometheus.GaugeVec
	wait  *prometheus.HistogramVec
}

// NewMetrics returns metrics that are not registered yet.
func NewMetrics() *Metrics {
	return &Metrics{
		adds: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "workqueue_adds_total", Help: "Keys added to a controller's queue.",
		}, []string{"name"}),
		depth: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "workqueue_depth", Help: "Keys in a controller's queue. Only the leader reports it.",
		}, []string{"name"}),
		wait: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "workqueue_queue_duration_seconds", Help: "Time from a key's deadline, or from the first change that its controller had not read, until the key was planned.",
			Buckets: prometheus.ExponentialBuckets(10e-9, 10, 10),
		}, []string{"name"}),
	}
}

// Collectors returns the metrics to register.
func (m *Metrics) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.adds, m.depth, m.wait}
}

// DropQueues removes the depths of queues that are no longer used.
func (m *Metrics) DropQueues() { m.depth.Reset() }

// series are the metrics of one queue.
type series struct {
	adds  prometheus.Counter
	depth prometheus.Gauge
	wait  prometheus.Observer
}

// Measure makes an empty queue report to m under a name.
func (q *Queue) Measure(m *Metrics, name string) {
	q.series = &series{m.adds.WithLabelValues(name), m.depth.WithLabelValues(name), m.wait.WithLabelValues(name)}
}
