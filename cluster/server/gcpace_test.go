package server

import (
	"runtime/metrics"
	"testing"
)

func TestGCPace(t *testing.T) {
	const mib = 1 << 20
	p := gcPace{headroom: 400 * mib}
	var total uint64
	for i, c := range []struct {
		steps           int
		allocated, live uint64
		percent         int
		release         bool
	}{
		{20, 1, 15, 100, false},
		{1, 1, 128, 50, false},
		{1, 50, 15, 400, false},
		{1, 50, 128, 250, false}, // a large heap is busy too, however seldom it is collected
		{1, 50, 400, 100, false},
		{1, 50, 2000, 50, false},
		{gcCalmSteps - 1, 1, 15, 400, false},
		{1, 1, 15, 100, true},
		{200, 1, 15, 100, false},
		{1, 10, 15, 400, false},
		{gcCalmSteps - 1, 0, 15, 400, false},
		{1, 0, 15, 100, false},                // a short burst leaves little garbage
		{gcBusySteps - 1, 20, 200, 50, false}, // a periodic pass over a large state is no load
		{1, 0, 200, 50, false},
		{gcBusySteps - 1, 20, 200, 50, false},
		{2, 20, 200, 200, false},
		{2, 0, 200, 200, false},
		{2, 20, 200, 200, false}, // nor does it prolong one
		{1, 0, 200, 50, true},
	} {
		for range c.steps {
			total += c.allocated * mib
			if percent, release := p.next(total, c.live*mib); percent != c.percent || release != c.release {
				t.Fatalf("row %d, %+v: got %d %%, release %v", i, c, percent, release)
			}
		}
	}
}

func TestGCPaceMetricsExist(t *testing.T) {
	samples := gcSamples()
	metrics.Read(samples)
	for _, s := range samples {
		if s.Value.Kind() != metrics.KindUint64 {
			t.Errorf("the runtime does not measure %s", s.Name)
		}
	}
}
