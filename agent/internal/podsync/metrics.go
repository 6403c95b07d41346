package podsync

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// Metrics time the pod workers and their calls to the runtime, under the kubelet's names. They are
// safe for concurrent use.
type Metrics struct {
	worker, cgroups, runtime *prometheus.HistogramVec
	operations, errors       *prometheus.CounterVec
	relist, relistInterval   prometheus.Histogram
}

// NewMetrics returns metrics that are not registered yet.
func NewMetrics() *Metrics {
	byOperation := []string{"operation_type"}
	return &Metrics{
		worker: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_pod_worker_duration_seconds", Help: "Duration of one sync of a pod, by its cause: create, update, sync or kill.",
		}, byOperation),
		cgroups: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_cgroup_manager_duration_seconds", Help: "Time to create, update or destroy a pod's cgroup.",
		}, byOperation),
		runtime: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_runtime_operations_duration_seconds", Help: "Duration of operations on sandboxes and containers.",
			Buckets: prometheus.ExponentialBuckets(.005, 2.5, 14),
		}, byOperation),
		operations: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_runtime_operations_total", Help: "Operations on sandboxes and containers.",
		}, byOperation),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_runtime_operations_errors_total", Help: "Failed operations on sandboxes and containers.",
		}, byOperation),
		relist: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubelet_pleg_relist_duration_seconds", Help: "Time to list the containers and find their changes.",
		}),
		relistInterval: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubelet_pleg_relist_interval_seconds", Help: "Time between two such lists. Only a change causes one, so long intervals are normal.",
		}),
	}
}

// Collectors returns the metrics to register.
func (m *Metrics) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.worker, m.cgroups, m.runtime, m.operations, m.errors, m.relist, m.relistInterval}
}

// ObserveCgroup implements runtime.CgroupObserver.
func (m *Metrics) ObserveCgroup(operation string, took time.Duration) {
	m.cgroups.WithLabelValues(operation).Observe(took.Seconds())
}

// observeRelist records a list that began at start, and the time since the previous one, if any.
func (m *Metrics) observeRelist(previous, start time.Time) {
	m.relist.Observe(time.Since(start).Seconds())
	if !previous.IsZero() {
		m.relistInterval.Observe(start.Sub(previous).Seconds())
	}
}

// syncCauseLocked names the cause of the worker's next sync.
func (w *worker) syncCauseLocked() string {
	switch {
	case w.absent || w.pod != nil && w.pod.DeletionTimestamp != nil:
		return "kill"
	case !w.seeded:
		return "create"
	case w.dirty:
		return "update"
	}
	return "sync"
}

// measuredRuntime counts operations under the names of the CRI calls that they stand for.
type measuredRuntime struct {
	Runtime
	metrics *Metrics
}

// observe is deferred. An operation that the agent has canceled has not failed.
func (r measuredRuntime) observe(ctx context.Context, operation string, start time.Time, err *error) {
	r.metrics.operations.WithLabelValues(operation).Inc()
	r.metrics.runtime.WithLabelValues(operation).Observe(time.Since(start).Seconds())
	if failures := r.metrics.errors.WithLabelValues(operation); *err != nil && ctx.Err() != context.Canceled {
		failures.Inc()
	}
}

func (r measuredRuntime) CreatePod(ctx context.Context, p runtime.PodConfig) (err error) {
	defer r.observe(ctx, "run_podsandbox", time.Now(), &err)
	return r.Runtime.CreatePod(ctx, p)
}

func (r measuredRuntime) StopPod(ctx context.Context, podUID string) (err error) {
	defer r.observe(ctx, "stop_podsandbox", time.Now(), &err)
	return r.Runtime.StopPod(ctx, podUID)
}

func (r measuredRuntime) RemovePod(ctx context.Context, podUID string, grace time.Duration) (err error) {
	defer r.observe(ctx, "remove_podsandbox", time.Now(), &err)
	return r.Runtime.RemovePod(ctx, podUID, grace)
}

func (r measuredRuntime) StartContainer(ctx context.Context, podUID string, c runtime.ContainerConfig) (err error) {
	defer r.observe(ctx, "start_container", time.Now(), &err)
	return r.Runtime.StartContainer(ctx, podUID, c)
}

func (r measuredRuntime) StopContainer(ctx context.Context, podUID, name string, grace time.Duration) (err error) {
	defer r.observe(ctx, "stop_container", time.Now(), &err)
	return r.Runtime.StopContainer(ctx, podUID, name, grace)
}

func (r measuredRuntime) Resize(ctx context.Context, podUID string, c cgroup.Controller, sizes map[string]runtime.Resources) (done []string, err error) {
	defer r.observe(ctx, "update_container", time.Now(), &err)
	return r.Runtime.Resize(ctx, podUID, c, sizes)
}

func (r measuredRuntime) Exec(ctx context.Context, podUID, container string, e runtime.ExecConfig) (code int, err error) {
	defer r.observe(ctx, "exec_sync", time.Now(), &err)
	return r.Runtime.Exec(ctx, podUID, container, e)
}
