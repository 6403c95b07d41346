package workqueue

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/shepherd-project/shepherd/fsm"
)

func TestQueueMeasuresWaitsFromChangesAndDeadlines(t *testing.T) {
	q := New()
	q.Measure(NewMetrics(), "test")
	q.Since = time.Second
	q.Add(fsm.Key{Name: "changed"})
	q.Add(fsm.Key{Name: "changed"})
	q.AddAt(fsm.Key{Name: "due"}, 8*time.Second)
	q.AddAt(fsm.Key{Name: "later"}, time.Hour)
	for _, want := range []struct{ depth, waited float64 }{{1, 9}, {0, 9 + 2}} {
		q.Take(10*time.Second, 1)
		var m dto.Metric
		for _, metric := range []prometheus.Metric{q.series.adds, q.series.depth, q.series.wait.(prometheus.Metric)} {
			if err := metric.Write(&m); err != nil {
				t.Fatal(err)
			}
		}
		if m.Counter.GetValue() != 2 || m.Gauge.GetValue() != want.depth || m.Histogram.GetSampleSum() != want.waited {
			t.Errorf("want 2 adds and %+v: %v", want, &m)
		}
	}
}
