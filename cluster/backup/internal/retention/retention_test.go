package retention

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]Rule{
		"48": {48, 0, 0}, "48,14d,12w": {48, 14, 12}, "12w, 48": {48, 0, 12}, "14d": {1, 14, 0}, "1000,1000d,1000w": {Max, Max, Max},
	} {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("%q: %v, %v; want %v", text, got, err, want)
		}
	}
	for want, texts := range map[string][]string{
		"is not a number":    {"", ",", "48,", "d", "14h", "3m", "14D", "1.5d", "14dw", "14 d", "48 14d", "0x10", "all"},
		"between 1 and 1000": {"0", "-1", "48,0d", "1001", "1001w", "99999999999999999999d"},
		"second value":       {"1,2", "14d,8w,14d", "1w,2w"},
	} {
		for _, text := range texts {
			if got, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, %v; want %q", text, got, err, want)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"48,14d,12w", "1w", " 7 ,+3d", "-1,,d"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		r, err := Parse(text)
		if err != nil {
			return
		}
		if again, err := Parse(r.String()); again != r || err != nil {
			t.Errorf("%v reads back as %v, %v", r, again, err)
		}
		if !r.Select().Keeps(time.Time{}) {
			t.Errorf("%v does not keep the newest backup", r)
		}
		for _, interval := range []time.Duration{time.Second, 366 * day} {
			if n := r.Count(interval); n < r.Newest || n > Max {
				t.Errorf("%v has the count %d at %v", r, n, interval)
			}
		}
	})
}

// series prunes after each backup, as the servers do.
type series struct {
	rule Rule
	now  time.Time
	kept []time.Time // the newest first
}

func (s *series) add(n int, every time.Duration) {
	for range n {
		s.now = s.now.Add(every)
		selection := s.rule.Select()
		s.kept = slices.DeleteFunc(slices.Insert(s.kept, 0, s.now), func(made time.Time) bool { return !selection.Keeps(made) })
	}
}

var wednesday = time.Date(2031, 1, 1, 0, 0, 0, 0, time.UTC)

func TestNewestOfEachDayAndWeekStays(t *testing.T) {
	s := series{rule: Rule{Newest: 2, Days: 3, Weeks: 3}, now: wednesday.In(time.FixedZone("east", 9*60*60))}
	s.add(4*28+2, 6*time.Hour)
	var got []string
	for _, made := range s.kept {
		got = append(got, made.UTC().Format("Mon 2 15h"))
	}
	want := []string{"Wed 29 12h", "Wed 29 06h", "Tue 28 18h", "Mon 27 18h", "Sun 26 18h", "Sun 19 18h"}
	if !slices.Equal(got, want) {
		t.Errorf("%q stay, want %q", got, want)
	}
}

func TestBurstAndClockJumpLeaveTheOlderBackups(t *testing.T) {
	s := series{rule: Rule{Newest: 28, Days: 14, Weeks: 8}, now: wednesday}
	s.add(4*100, 6*time.Hour)
	s.add(100, time.Second)
	older := slices.Clone(s.kept[28:])
	if len(older) < 13+5 || s.now.Sub(older[len(older)-1]) < 6*week {
		t.Fatalf("after a burst, these are left of the time before: %v", older)
	}
	s.add(1, 1000*day)
	s.add(100, time.Second)
	lost := slices.DeleteFunc(older, func(made time.Time) bool { return slices.Contains(s.kept, made) })
	if len(lost) > 2 {
		t.Errorf("a jump of the clock has cost more than a day and a week: %v", lost)
	}
}

func TestCountReachesAsFarBackAsTheRule(t *testing.T) {
	for _, rule := range []Rule{{28, 14, 8}, {1, 14, 0}, {1, 0, 2}, {500, 1, 0}, {3, 0, 0}} {
		for _, interval := range []time.Duration{5 * time.Hour, day, 10 * day} {
			s := series{rule: rule, now: wednesday}
			for range 600 {
				s.add(1, interval)
				needed := int(s.now.Sub(s.kept[len(s.kept)-1])/interval) + 1
				if count := rule.Count(interval); count < needed {
					t.Fatalf("%v every %v has the count %d, and keeps backup number %d", rule, interval, count, needed)
				}
			}
		}
	}
}
