package controllers

import (
	"fmt"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
)

// metrics counts what the loops do, by the name of the controller.
type metrics struct {
	reconciles *prometheus.CounterVec
	duration   *prometheus.HistogramVec
	changes    *prometheus.CounterVec
	conflicts  *prometheus.CounterVec
	keys       *prometheus.CounterVec
	panics     *prometheus.CounterVec
	first      prometheus.Gauge
	scheduler  *scheduling.Metrics
	queues     *workqueue.Metrics
}

// newMetrics registers the metrics unless registerer is nil.
func newMetrics(registerer prometheus.Registerer) (*metrics, error) {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "shepherd", Subsystem: "controller", Name: name, Help: help,
		}, append([]string{"controller"}, labels...))
	}
	m := &metrics{
		scheduler:  scheduling.NewMetrics(),
		queues:     workqueue.NewMetrics(),
		reconciles: counter("reconciles_total", "Reconciles, by result: ok, error or panic.", "result"),
		changes:    counter("changes_total", "Commands that were applied."),
		conflicts:  counter("conflicts_total", "Commands rejected because of a conflict."),
		keys:       counter("planned_keys_total", "Keys reconciled, after a change or by the periodic sweep."),
		panics:     counter("panics_total", "Panics caught in reconciles."),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: "shepherd", Subsystem: "controller", Name: "reconcile_seconds",
			Help: "Duration of reconciles.", Buckets: prometheus.ExponentialBuckets(0.0005, 4, 9),
		}, []string{"controller"}),
		first: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: "shepherd", Subsystem: "controller", Name: "first_reconcile_seconds",
			Help: "Time from the last start of the controllers on this server until each had reconciled once.",
		}),
	}
	if registerer == nil {
		return m, nil
	}
	for _, c := range slices.Concat(m.scheduler.Collectors(), m.queues.Collectors(),
		[]prometheus.Collector{m.reconciles, m.duration, m.changes, m.conflicts, m.keys, m.panics, m.first}) {
		if err := registerer.Register(c); err != nil {
			return nil, fmt.Errorf("register controller metrics: %w", err)
		}
	}
	return m, nil
}
