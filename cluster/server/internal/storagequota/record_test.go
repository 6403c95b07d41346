package storagequota

import (
	"maps"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/fsm"
)

func TestQuota(t *testing.T) {
	const down, older = -1, 0
	type voters = map[string]int64
	type step struct {
		voters      voters
		size, quota int64
	}
	large, mixed := voters{"a": 16000, "b": 16000}, voters{"a": 16000, "b": 16000, "c": 500}
	for name, steps := range map[string][]step{
		"the smallest voter":       {{mixed, 1, 50}, {mixed, 56, 50}, {mixed, 90, 50}},
		"it is down, then removed": {{mixed, 1, 50}, {voters{"a": down, "b": 16000, "c": down}, 50, 50}, {large, 50, 1600}},
		"it gets more memory":      {{mixed, 1, 50}, {voters{"a": 16000, "b": 16000, "c": 900}, 50, 90}},
		"a reboot of a full one":   {{mixed, 1, 50}, {voters{"a": 16000, "b": 16000, "c": 499}, 50, 50}},
		"older servers":            {{voters{"a": 16000, "b": older, "c": 500}, 1, 50}},
		"a small one joins":        {{large, 80, 1600}, {mixed, 80, 125}, {mixed, 125, 125}, {mixed, 40, 50}, {mixed, 50, 50}},
		"it joins, and just fits":  {{large, 49, 1600}, {mixed, 49, 98}},
		"a far too small one":      {{large, 200, 1600}, {mixed, 200, 250}, {large, 200, 1600}},
		"restore on a small one":   {{large, 80, 1600}, {voters{"d": 500}, 80, 125}},
		"upgrade, small first":     {{voters{"a": older, "b": older, "c": 500}, 52, 104}, {mixed, 120, 150}},
		"upgrade, large first":     {{voters{"a": 16000, "b": older, "c": older}, 80, 1600}, {mixed, 80, 125}},
		"upgrade of a full one":    {{voters{"a": 500, "b": 500}, 50, 50}},
	} {
		var r record
		for i, s := range steps {
			reports := maps.Clone(s.voters)
			maps.DeleteFunc(reports, func(_ string, memory int64) bool { return memory == down })
			r = r.next(slices.Collect(maps.Keys(s.voters)), reports, s.size)
			if got := r.quota(); got != s.quota {
				t.Errorf("%s, step %d: quota = %d, want %d", name, i, got, s.quota)
			}
		}
	}
}

func TestStoredFormat(t *testing.T) {
	got, err := decode(&fsm.Object{Data: []byte(`{"memory":{"a-1":500,"b-2":0},"floor":125}`)})
	want := record{Memory: map[string]int64{"a-1": 500, "b-2": 0}, Floor: 125}
	if err != nil || !got.equal(want) {
		t.Errorf("decode = %+v, %v, want %+v", got, err, want)
	}
}
