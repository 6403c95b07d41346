package scheduling

import (
	"maps"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// The results of an attempt to schedule a pod.
const (
	resultScheduled     = "scheduled"
	resultUnschedulable = "unschedulable"
	resultError         = "error"
)

// maxAttempts limits the values of the label attempts, as in Kubernetes.
const maxAttempts = 15

// Metrics are the scheduler's, under the names of kube-scheduler. They outlast terms.
type Metrics struct {
	attempts            *prometheus.CounterVec
	attempt, untilBound *prometheus.HistogramVec
	algorithm           prometheus.Histogram
}

// NewMetrics returns metrics that are not registered yet.
func NewMetrics() *Metrics {
	return &Metrics{
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "scheduler_schedule_attempts_total", Help: "Attempts to schedule a pod, by result: scheduled, unschedulable or error.",
		}, []string{"result", "profile"}),
		attempt: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "scheduler_scheduling_attempt_duration_seconds", Help: "Duration of an attempt to schedule a pod: that of its whole batch, with the binding.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 15),
		}, []string{"result", "profile"}),
		algorithm: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "scheduler_scheduling_algorithm_duration_seconds", Help: "Time to choose a node for a pod: the mean of its batch.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 15),
		}),
		untilBound: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "scheduler_pod_scheduling_sli_duration_seconds", Help: "Time from this leader's first attempt to schedule a pod until it was bound, by the number of attempts.",
			Buckets: prometheus.ExponentialBuckets(0.01, 2, 20),
		}, []string{"attempts"}),
	}
}

// Collectors returns the metrics to register.
func (m *Metrics) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.attempts, m.attempt, m.algorithm, m.untilBound}
}

// attempt is the planner's decision about one pod.
type attempt struct {
	key    fsm.Key
	uid    string
	result string
}

// history is what is known about the attempts for a pod that is not bound yet.
type history struct {
	uid      string
	first    time.Duration // see plan.Pass.Start
	attempts int
}

// observer turns the passes of one term into metrics. No decision depends on it.
type observer struct {
	metrics *Metrics
	planner *controller
	pods    map[fsm.Key]history
}

func (o *observer) observe(pass plan.Pass) {
	m, attempts := o.metrics, o.planner.attempts
	for _, a := range attempts {
		h := o.pods[a.key]
		if h.uid != a.uid || h.attempts == 0 {
			h = history{uid: a.uid, first: pass.Start}
		}
		h.attempts++
		o.pods[a.key] = h
		m.algorithm.Observe(pass.Planning.Seconds() / float64(len(attempts)))
		if a.result == resultScheduled {
			if pass.After.View().Get(a.key) == nil || pass.After.Has(a.key, index.Unscheduled) {
				continue // it was deleted, its binding has lost a conflict, or it waits for its volume
			}
			m.untilBound.WithLabelValues(attemptsLabel(h.attempts)).Observe((pass.End - h.first).Seconds())
			delete(o.pods, a.key)
		}
		m.attempts.WithLabelValues(a.result, corev1.DefaultSchedulerName).Inc()
		m.attempt.WithLabelValues(a.result, corev1.DefaultSchedulerName).Observe((pass.End - pass.Start).Seconds())
	}
	if !pass.Partial { // the deletion of a pod causes such a pass
		maps.DeleteFunc(o.pods, func(key fsm.Key, _ history) bool { return !pass.After.Has(key, index.Unscheduled) })
	}
}

func attemptsLabel(n int) string {
	if n >= maxAttempts {
		return strconv.Itoa(maxAttempts) + "+"
	}
	return strconv.Itoa(n)
}
