package resource

import (
	"math/rand/v2"
	"sort"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/utils/ptr"
)

func TestValidateCronJobs(t *testing.T) {
	for _, c := range []struct{ patch, want string }{
		{`spec: {schedule: ""}`, `spec.schedule: Required value`},
		{`spec: {schedule: "* * * *"}`, `spec.schedule: Invalid value: "* * * *"`},
		{`spec: {schedule: "61 * * * *"}`, `spec.schedule: Invalid value`},
		{`spec: {schedule: "*/5 2-4 1,15 * MON-FRI"}`, ``},
		{`spec: {schedule: "@weekly"}`, ``},
		{`spec: {schedule: "@every 90s"}`, ``},
		{`spec: {schedule: "@every 30s"}`, `@every must be at least 1m0s`},
		{`spec: {schedule: "TZ=0"}`, `cannot use TZ or CRON_TZ in schedule, use timeZone field instead`},
		{`spec: {timeZone: Europe/Zurich}`, ``},
		{`spec: {timeZone: Mars/Base}`, `spec.timeZone: Invalid value: "Mars/Base": unknown time zone Mars/Base`},
		{`spec: {timeZone: local}`, `timeZone must be an explicit time zone`},
		{`spec: {timeZone: ""}`, `timeZone must be nil or non-empty string`},
		{`spec: {timeZone: ../../etc/passwd}`, `unknown time zone`},
		{`spec: {concurrencyPolicy: Never}`, `spec.concurrencyPolicy: Unsupported value: "Never": supported values: "Allow", "Forbid", "Replace"`},
		{`spec: {startingDeadlineSeconds: -1}`, `spec.startingDeadlineSeconds: Invalid value: -1`},
		{`spec: {successfulJobsHistoryLimit: -1}`, `spec.successfulJobsHistoryLimit: Invalid value: -1`},
		{`spec: {jobTemplate: {spec: {selector: {matchLabels: {a: b}}}}}`, "`selector` will be auto-generated"},
		{`spec: {jobTemplate: {spec: {manualSelector: true}}}`, `spec.jobTemplate.spec.manualSelector: Unsupported value`},
		{`spec: {jobTemplate: {spec: {template: {spec: {restartPolicy: Always}}}}}`, `spec.jobTemplate.spec.template.spec.restartPolicy: Required value`},
		{`metadata: {name: a-name-of-a-cron-job-that-leaves-no-place-for-the-time-xx}`, `must be no more than 52 characters`},
	} {
		expect(t, c.patch, cronJobKind.Validate(patched(t, "cronjobs", c.patch)), c.want)
	}
}

func schedule(t testing.TB, text, zone string) Schedule {
	t.Helper()
	s, err := ScheduleOf(&batchv1.CronJob{Spec: batchv1.CronJobSpec{Schedule: text, TimeZone: ptr.To(zone)}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestLastTimeOfASchedule compares the search with a walk over all times.
func TestLastTimeOfASchedule(t *testing.T) {
	random, start := rand.New(rand.NewPCG(1, 2)), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, text := range []string{"* * * * *", "*/7 3 * * *", "0 0 1 * *", "30 2 * * SUN", "* * * 1 *", "@hourly", "@every 100m"} {
		s := schedule(t, text, "Europe/Zurich")
		walk := func(from, to time.Time) (times []time.Time) {
			for at := s.Next(from); !at.After(to); at = s.Next(at) {
				times = append(times, at)
			}
			return times
		}
		if !strings.HasPrefix(text, "@every") { // its times do not depend on the start, so one walk serves all
			var all []time.Time
			// Times are whole minutes, and Next is slow at stepping over the seconds between them.
			for at := s.Next(start); at.Before(start.AddDate(0, 0, 281)); at = s.Next(at.Add(59 * time.Second)) {
				all = append(all, at)
			}
			firstAfter := func(t time.Time) int { return sort.Search(len(all), func(i int) bool { return all[i].After(t) }) }
			walk = func(from, to time.Time) []time.Time { return all[firstAfter(from):firstAfter(to)] }
		}
		for range 40 {
			from := start.Add(time.Duration(random.IntN(200*86400))*time.Second + time.Duration(random.IntN(1e9)))
			to := from.Add(time.Duration(random.Int64N(int64(80 * 24 * time.Hour))))
			times := walk(from, to)
			want, n := time.Time{}, len(times)
			if n > 0 {
				want = times[n-1]
			}
			if got := s.Last(from, to); !got.Equal(want) {
				t.Fatalf("%s after %s until %s: %s, want %s", text, from, to, got, want)
			}
			if got := s.Missed(from, to, 101); got != min(n, 101) {
				t.Fatalf("%s: %d times, want %d", text, got, n)
			}
		}
	}
	if never := schedule(t, "0 0 30 2 *", "UTC"); !never.Next(now).IsZero() || !never.Last(now.AddDate(-9, 0, 0), now).IsZero() {
		t.Error("a 30th of February was found")
	}
}

// TestScheduleFollowsItsZone: nine in the morning is another hour of UTC in summer.
func TestScheduleFollowsItsZone(t *testing.T) {
	s := schedule(t, "0 9 * * *", "Europe/Zurich")
	for month, hour := range map[time.Month]int{time.January: 8, time.July: 7} {
		if got := s.Next(time.Date(2026, month, 5, 0, 0, 0, 0, time.UTC)).UTC().Hour(); got != hour {
			t.Errorf("%s: at %d UTC, want %d", month, got, hour)
		}
	}
}

func TestScheduleWhenTheOffsetChanges(t *testing.T) {
	for _, c := range []struct{ spec, zone, from, want string }{ // times in UTC
		{"0 2 * * *", "Europe/Berlin", "2026-10-24 12:00", "10-25 00:00, 10-26 01:00, 10-27 01:00"},
		{"30 2 * * *", "Europe/Berlin", "2026-10-25 01:10", "10-26 01:30, 10-27 01:30, 10-28 01:30"},
		{"0 3 * * *", "Europe/Berlin", "2026-10-24 12:00", "10-25 02:00, 10-26 02:00, 10-27 02:00"},
		{"0 * * * *", "Europe/Berlin", "2026-10-24 23:30", "10-25 00:00, 10-25 01:00, 10-25 02:00"},
		{"15,45 2 * * *", "Europe/Berlin", "2026-03-28 12:00", "03-29 01:00, 03-30 00:15, 03-30 00:45"},
		{"30 1 * * *", "America/New_York", "2026-10-31 12:00", "11-01 05:30, 11-02 06:30, 11-03 06:30"},
		{"@daily", "America/Santiago", "2026-09-05 12:00", "09-06 04:00, 09-07 03:00, 09-08 03:00"},
		{"45 1 * * *", "Australia/Lord_Howe", "2026-04-04 00:00", "04-04 14:45, 04-05 15:15, 04-06 15:15"},
	} {
		at, err := time.Parse("2006-01-02 15:04", c.from)
		if err != nil {
			t.Fatal(err)
		}
		var runs []string
		for s := schedule(t, c.spec, c.zone); len(runs) < 3; runs = append(runs, at.UTC().Format("01-02 15:04")) {
			next := s.Next(at)
			if last := s.Last(at, s.Next(next).Add(-time.Second)); !last.Equal(next) {
				t.Errorf("%q in %s: the last run is at %v, want %v", c.spec, c.zone, last, next)
			}
			at = next
		}
		if got := strings.Join(runs, ", "); got != c.want {
			t.Errorf("%q in %s: %s, want %s", c.spec, c.zone, got, c.want)
		}
	}
}
