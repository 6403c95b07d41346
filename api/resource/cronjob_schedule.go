package resource

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // for machines without a time zone database

	"github.com/robfig/cron/v3"
	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// Schedule says when a CronJob starts its Jobs.
type Schedule struct {
	spec cron.Schedule
	// Zone is the schedule's time zone.
	Zone *time.Location
}

// minCronInterval is the shortest time between two Jobs of a CronJob, because their names have a
// resolution of one minute.
const minCronInterval = time.Minute

// ScheduleOf reads the schedule of a CronJob and its time zone, which is UTC if it names
// none.
func ScheduleOf(c *batchv1.CronJob) (Schedule, error) {
	zone, err := parseTimeZone(c.Spec.TimeZone)
	if err != nil {
		return Schedule{}, err
	}
	times, err := parseCronSpec(c.Spec.Schedule)
	return Schedule{times, zone}, err
}

func parseTimeZone(name *string) (*time.Location, error) {
	switch {
	case name == nil:
		return time.UTC, nil
	case *name == "":
		return nil, errors.New("timeZone must be nil or non-empty string")
	case strings.EqualFold(*name, "Local"):
		return nil, errors.New("timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones")
	}
	zone, err := time.LoadLocation(*name)
	if err != nil {
		return nil, fmt.Errorf("unknown time zone %s", *name)
	}
	return zone, nil
}

func parseCronSpec(text string) (cron.Schedule, error) {
	if strings.Contains(text, "TZ") {
		return nil, errors.New("cannot use TZ or CRON_TZ in schedule, use timeZone field instead")
	}
	times, err := cron.ParseStandard(text)
	if err != nil {
		return nil, err
	}
	if every, ok := times.(cron.ConstantDelaySchedule); ok && every.Delay < minCronInterval {
		return nil, fmt.Errorf("@every must be at least %s", minCronInterval)
	}
	return times, nil
}

// Next is the first time of the schedule after t. It is zero if there is none, as for the
// 30th of February.
//
// A schedule that names hours follows the wall clock when the zone's offset changes: a time that
// occurs twice counts once, and one that is skipped is due at the change.
func (s Schedule) Next(t time.Time) time.Time {
	const everyHour = 1<<24 - 1
	t = t.In(s.Zone)
	if spec, ok := s.spec.(*cron.SpecSchedule); !ok || spec.Hour&everyHour == everyHour {
		return s.spec.Next(t)
	}
	for wall := s.spec.Next(t.UTC().Add(s.offset(t))); !wall.IsZero(); wall = s.spec.Next(wall) {
		if at := s.firstReaches(wall); at.After(t) {
			return at
		}
	}
	return time.Time{}
}

func (s Schedule) offset(t time.Time) time.Duration {
	_, seconds := t.In(s.Zone).Zone()
	return time.Duration(seconds) * time.Second
}

// firstReaches returns when the zone's clocks first show wall, which is given in UTC, or skip it.
func (s Schedule) firstReaches(wall time.Time) time.Time {
	before, after := s.offset(wall.AddDate(0, 0, -1)), s.offset(wall.AddDate(0, 0, 1))
	for _, offset := range []time.Duration{before, after} {
		if at := wall.Add(-offset); s.offset(at) == offset {
			return at.In(s.Zone)
		}
	}
	change, _ := wall.Add(-before).In(s.Zone).ZoneBounds()
	return change
}

// Last is the latest time of the schedule after from, and not after to. It is zero if there
// is none. It costs the same for an hour and for a year.
func (s Schedule) Last(from, to time.Time) time.Time {
	due := func(t time.Time) bool {
		next := s.Next(t)
		return !next.IsZero() && !next.After(to)
	}
	if !due(from) {
		return time.Time{}
	}
	if every, ok := s.spec.(cron.ConstantDelaySchedule); ok {
		first := s.Next(from)
		return first.Add(to.Sub(first).Truncate(every.Delay))
	}
	for to, low := to, from; ; { // after low there is a time that is due, after to there is none
		middle := low.Add(to.Sub(low) / 2)
		if to.Sub(low) <= time.Second {
			return s.Next(low)
		}
		if due(middle) {
			low = middle
		} else {
			to = middle
		}
	}
}

// Missed counts the times after from, and not after to, up to a limit.
func (s Schedule) Missed(from, to time.Time, limit int) int {
	n := 0
	for t := s.Next(from); n < limit && !t.IsZero() && !t.After(to); t = s.Next(t) {
		n++
	}
	return n
}

// AnnotationScheduleChanged on a CronJob is when its schedule or time zone was last changed. Only the
// server writes it, and the controller removes it at the next run.
const AnnotationScheduleChanged = "shepherd.io/schedule-changed"

// RecordScheduleChange notes in an updated CronJob since when its schedule applies.
func RecordScheduleChange(c, old *batchv1.CronJob, now time.Time) {
	changed := old.Annotations[AnnotationScheduleChanged]
	if c.Spec.Schedule != old.Spec.Schedule || !ptr.Equal(c.Spec.TimeZone, old.Spec.TimeZone) {
		changed = now.UTC().Format(time.RFC3339)
	}
	delete(c.Annotations, AnnotationScheduleChanged)
	if changed != "" {
		metav1.SetMetaDataAnnotation(&c.ObjectMeta, AnnotationScheduleChanged, changed)
	}
}

// ScheduleChanged returns when a CronJob's schedule or time zone was last changed, if ever.
func ScheduleChanged(c *batchv1.CronJob) (time.Time, bool) {
	at, err := time.Parse(time.RFC3339, c.Annotations[AnnotationScheduleChanged])
	return at, err == nil
}

// AnnotationSkippedSince on a CronJob says that a restore has made it skip the scheduled times after this one, up to
// AnnotationScheduleChanged. Its next Job removes both.
const AnnotationSkippedSince = "shepherd.io/skipped-since"

// SkippedSince reads AnnotationSkippedSince.
func SkippedSince(c *batchv1.CronJob) (time.Time, bool) {
	at, err := time.Parse(time.RFC3339, c.Annotations[AnnotationSkippedSince])
	return at, err == nil
}
