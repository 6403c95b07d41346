package backup

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics count the work of keepers.
type metrics struct {
	latest  prometheus.Gauge
	results *prometheus.CounterVec
	seconds prometheus.Histogram
}

func newMetrics() metrics {
	m := metrics{
		latest: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "shepherd_backup_last_success_timestamp_seconds",
			Help: "Unix time of the newest valid backup in --backup-dir that this server saw as leader, or without that setting in its data directory; 0 if none.",
		}),
		results: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shepherd_backups_total",
			Help: "Scheduled backups by result: saved, failed, or unpruned (old ones could not be removed). With --backup-dir, only those count.",
		}, []string{"result"}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "shepherd_backup_seconds", Help: "Time to write and verify a scheduled backup.", Buckets: prometheus.ExponentialBuckets(0.05, 2, 14),
		}),
	}
	for _, r := range []string{"saved", "failed", "unpruned"} {
		m.results.WithLabelValues(r)
	}
	return m
}

func (m metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.latest, m.results, m.seconds}
}

func register(r prometheus.Registerer, collectors ...prometheus.Collector) error {
	if r == nil {
		return nil
	}
	for _, c := range collectors {
		if err := r.Register(c); err != nil {
			return fmt.Errorf("register metrics: %w", err)
		}
	}
	return nil
}

var (
	failingDesc = prometheus.NewDesc("shepherd_backup_target_failing",
		"1 if the last attempt to write to a target failed, else 0, by its kind: local, s3, directory, images or backup-dir. Only the server that writes to it reports it.", []string{"kind"}, nil)
	overdueDesc = prometheus.NewDesc("shepherd_backup_target_overdue",
		"1 if a target has missed two scheduled backups, else 0, by its kind. Only the server that writes to it reports it.", []string{"kind"}, nil)
)

// collector exports the state of a Service's targets. It describes no metrics, because those of
// the keepers exist only while there is a schedule.
type collector struct{ *Service }

func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(out chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, kind string, on bool) {
		value := 0.0
		if on {
			value = 1
		}
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, kind)
	}
	targets := c.summary().Targets
	for _, t := range targets {
		gauge(failingDesc, t.Kind, t.Error != "")
		gauge(overdueDesc, t.Kind, t.Overdue)
	}
	if len(targets) > 0 && c.cfg.Flags == nil { // otherwise that keeper has registered its own
		for _, m := range c.metrics.collectors() {
			m.Collect(out)
		}
	}
}
