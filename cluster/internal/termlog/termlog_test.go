package termlog

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCauses(t *testing.T) {
	for name, tt := range map[string]struct {
		blamed  Cause
		wait    time.Duration
		ordered bool
		want    Cause
		gap     time.Duration
	}{
		"a loss counts from its detection":   {blamed: Dead, wait: time.Second, want: Dead, gap: time.Second},
		"an old suspicion explains nothing":  {blamed: Partitioned, wait: time.Minute},
		"a leader hands over, and then ends": {blamed: Dead, wait: time.Second, ordered: true, want: HandedOver},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := New()
			var ordered time.Time
			l.Follow(2, "a", ordered)
			l.Blame(2, tt.blamed)
			time.Sleep(tt.wait)
			if tt.ordered {
				ordered = time.Now()
			}
			l.Follow(3, "", ordered)
			l.Follow(3, "b", ordered)
			terms := l.Terms(time.Now())
			if len(terms) != 3 || terms[1].Cause != tt.want || terms[2].Began.Sub(terms[1].Ended) != tt.gap {
				t.Errorf("%s: got %+v", name, terms)
			}
		})
	}
}

func TestLogIsBounded(t *testing.T) {
	l := New()
	for term := range uint64(1000) {
		l.Follow(term+1, "a", time.Time{})
	}
	if terms := l.Terms(time.Now()); len(terms) != maxTerms || terms[maxTerms-1].Number != 1000 {
		t.Errorf("got %+v", terms)
	}
}

func TestALastHeartbeatDoesNotEndALoss(t *testing.T) {
	for back, want := range map[time.Duration]time.Duration{time.Second: time.Minute + time.Second, time.Hour: 0} {
		synctest.Test(t, func(t *testing.T) {
			l := New()
			l.Follow(3, "a", time.Time{})
			l.Follow(3, "", time.Time{})
			time.Sleep(time.Minute)
			l.Follow(3, "a", time.Time{})
			time.Sleep(back)
			l.Follow(4, "a", time.Time{})
			terms := l.Terms(time.Now())
			if got := terms[2].Began.Sub(terms[1].Ended); got != want {
				t.Errorf("after a return of %v, there was no leader for %v, want %v", back, got, want)
			}
		})
	}
}
