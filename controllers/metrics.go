package controllers

import (
	"fmt"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
)

// metrics counts what the controllers do, by their names. Package loop counts the reconciles.
type metrics struct {
	changes   *prometheus.CounterVec
	conflicts *prometheus.CounterVec
	keys      *prometheus.CounterVec
	first     prometheus.Gauge
	scheduler *scheduling.Metrics
	queues    *workqueue.Metrics
}

// newMetrics registers the metrics unless registerer is nil.
func newMetrics(registerer prometheus.Registerer) (*metrics, error) {
	counter := func(name, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "shepherd", Subsystem: "controller", Name: name, Help: help,
		}, []string{"controller"})
	}
	m := &metrics{
		scheduler: scheduling.NewMetrics(),
		queues:    workqueue.NewMetrics(),
		changes:   counter("changes_total", "Commands that were applied."),
		conflicts: counter("conflicts_total", "Commands rejected because of a conflict."),
		keys:      counter("planned_keys_total", "Keys reconciled, after a change or by the periodic sweep."),
		first: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: "shepherd", Subsystem: "controller", Name: "first_reconcile_seconds",
			Help: "Time from the last start of the controllers on this server until each had reconciled once.",
		}),
	}
	if registerer == nil {
		return m, nil
	}
	for _, c := range slices.Concat(m.scheduler.Collectors(), m.queues.Collectors(),
		[]prometheus.Collector{m.changes, m.conflicts, m.keys, m.first}) {
		if err := registerer.Register(c); err != nil {
			return nil, fmt.Errorf("register controller metrics: %w", err)
		}
	}
	return m, nil
}
