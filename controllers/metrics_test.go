package controllers

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestKubernetesMetricsFollowAPod(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		registry, d := prometheus.NewRegistry(), deps(c)
		d.Registerer = registry
		m, err := NewManager(c, d)
		if err != nil {
			t.Fatal(err)
		}
		stopCh := make(chan struct{})
		defer close(stopCh)
		go m.Run(stopCh)
		// sum adds the values of a metric's series that have a label. A histogram has two values.
		sum := func(name, label string) (count, seconds float64) {
			families, err := registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range families {
				for _, s := range f.Metric {
					if f.GetName() == name && (label == "" || slices.ContainsFunc(s.Label, func(l *dto.LabelPair) bool { return l.GetValue() == label })) {
						count += s.Counter.GetValue() + s.Gauge.GetValue() + float64(s.Histogram.GetSampleCount())
						seconds += s.Histogram.GetSampleSum()
					}
				}
			}
			return count, seconds
		}
		count := func(name, label string) float64 { n, _ := sum(name, label); return n }

		pod := plantest.Create(c, plantest.Pod("web", nil))
		time.Sleep(7 * time.Second)
		synctest.Wait() // an attempt at this instant could come between the two counts
		if n := count("scheduler_scheduling_attempt_duration_seconds", "unschedulable"); n == 0 || count("scheduler_schedule_attempts_total", "") != n {
			t.Errorf("without a node, all attempts must be unschedulable; %v are", n)
		}
		c.ReadyNodes("w1")
		until(c, time.Minute, "the pod is bound", func() bool { return plantest.Read(c, pod).Spec.NodeName != "" })
		synctest.Wait()
		attempts := count("scheduler_schedule_attempts_total", "")
		if n := count("scheduler_schedule_attempts_total", "scheduled"); n != 1 || count("scheduler_scheduling_algorithm_duration_seconds", "") != attempts {
			t.Errorf("%v of %v attempts have scheduled the pod", n, attempts)
		}
		if n, seconds := sum("scheduler_pod_scheduling_sli_duration_seconds", fmt.Sprint(attempts)); n != 1 || seconds < 6.9 || seconds > 8 {
			t.Errorf("%v pods were bound after %v attempts, in %v s; want one in 7 s", n, attempts, seconds)
		}
		adds, taken := count("workqueue_adds_total", "scheduler"), count("workqueue_queue_duration_seconds", "scheduler")
		if depth := count("workqueue_depth", "scheduler"); taken == 0 || adds != taken+depth {
			t.Errorf("%v keys were added, %v taken, and %v are queued", adds, taken, depth)
		}

		c.SetLeadership(c.Term, false)
		synctest.Wait()
		families, err := registry.Gather()
		if err != nil || slices.ContainsFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == "workqueue_depth" }) {
			t.Errorf("a follower reports queues: %v", err)
		}
	})
}
