package fsm

import (
	"errors"
	"reflect"
	"testing"
	"time"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func TestOnlyARewindSetsTheTimeBack(t *testing.T) {
	m := newMachine(t, DefaultConfig())
	m.must(Command{Time: noon.UnixNano(), Ops: []Op{create(pod("a"), "a", "x")}})
	earlier := noon.Add(-time.Hour)
	m.must(Command{Time: earlier.UnixNano(), Ops: []Op{create(pod("b"), "b", "x")}})
	refused := Command{Time: earlier.UnixNano(), Level: LevelTime, Rewind: true, Ops: []Op{create(pod("b"), "b", "x")}}
	if m.one(refused).Code != Conflict || !m.store.View().Time().Equal(noon) {
		t.Fatalf("the time is %v after an ordinary command and a refused rewind", m.store.View().Time())
	}
	rewind := refused
	rewind.Ops = []Op{create(pod("c"), "c", "x")}
	m.must(rewind)
	if !m.store.View().Time().Equal(earlier) {
		t.Errorf("the time is %v after a rewind to %v", m.store.View().Time(), earlier)
	}
	rewind.Level = LevelTime - 1
	if _, err := DecodeEntry(EncodeEntry([]Command{rewind})); !errors.Is(err, ErrMalformed) {
		t.Errorf("a rewind at level 4, which older builds find malformed: %v", err)
	}
}

func TestRequestsStayDeduplicatedOverARewind(t *testing.T) {
	m := newMachine(t, DefaultConfig())
	request := Command{ID: requestID(1, 0), Time: noon.UnixNano(), Ops: []Op{create(pod("a"), "a", "x")}}
	m.must(request)
	for name, to := range map[string]time.Time{"b": noon.AddDate(-1, 0, 0), "c": noon.AddDate(1, 0, 0)} {
		m.must(Command{Time: to.UnixNano(), Level: LevelTime, Rewind: true, Ops: []Op{create(pod(name), name, "x")}})
		if !m.must(request).Duplicate {
			t.Errorf("applied again at %v", to)
		}
	}
}

func TestAdjust(t *testing.T) {
	const day = 24 * time.Hour
	at := noon.Add
	ahead := Steps{}.With(Step{noon, at(200 * day)})
	back := Steps{}.With(Step{noon, at(-2 * time.Hour)})
	andBack := ahead.With(Step{at(200*day + time.Minute), at(time.Minute)})
	andAhead := back.With(Step{at(-119 * time.Minute), at(time.Minute)})
	for name, c := range map[string]struct {
		steps              Steps
		date, now, elapsed time.Duration
	}{
		"no step":                   {Steps{}, -time.Hour, 0, time.Hour},
		"before a step ahead":       {ahead, -time.Minute, 200*day + time.Minute, 2 * time.Minute},
		"after a step ahead":        {ahead, 200*day + time.Second, 200*day + time.Minute, 59 * time.Second},
		"skipped":                   {ahead, day, 200*day + time.Minute, time.Minute},
		"left in the future":        {back, -time.Minute, -119 * time.Minute, 2 * time.Minute},
		"from a late worker":        {back, time.Minute, -119 * time.Minute, time.Minute},
		"occurred twice":            {back, -110 * time.Minute, -100 * time.Minute, 10 * time.Minute},
		"before ahead and back":     {andBack, -time.Hour, 2 * time.Minute, 62 * time.Minute},
		"between ahead and back":    {andBack, 200*day + 30*time.Second, 2 * time.Minute, 90 * time.Second},
		"before back and ahead":     {andAhead, -time.Hour, 2 * time.Minute, 62 * time.Minute},
		"between back and ahead":    {andAhead, -2*time.Hour + 30*time.Second, 2 * time.Minute, 90 * time.Second},
		"a future that no step has": {back, day, -time.Hour, -25 * time.Hour},
	} {
		if got := at(c.now).Sub(c.steps.Adjust(at(c.date), at(c.now))); got != c.elapsed {
			t.Errorf("%s: %v have passed, want %v", name, got, c.elapsed)
		}
	}
}

func FuzzSteps(f *testing.F) {
	var long Steps
	for i := range 2 * maxSteps {
		long = long.With(Step{noon, noon.Add(time.Duration(i) * time.Hour)})
	}
	f.Add(long.Data())
	f.Add([]byte("short"))
	f.Fuzz(func(t *testing.T, data []byte) {
		m := newMachine(t, DefaultConfig())
		m.must(Command{Ops: []Op{create(StepsKey, "u", string(data))}})
		steps := m.store.View().Steps().With(Step{noon, noon.Add(time.Hour)})
		m.must(Command{Ops: []Op{update(StepsKey, "u", string(steps.Data()))}})
		if got := m.store.View().Steps(); !reflect.DeepEqual(got, steps) || len(got.Recent) > maxSteps {
			t.Errorf("wrote %v, read %v", steps, got)
		}
	})
}
