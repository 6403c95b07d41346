// Package retention decides which backups stay: the newest ones, and the newest of each day and week.
//
// As in restic, only days and weeks that have a backup count. So the rule reads no clock, and neither
// a long outage nor a jump of the time expires more than one backup of each kind.
package retention

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Max limits each number of a Rule.
const Max = 1000

const (
	day     = 24 * time.Hour
	week    = 7 * day
	century = 100 * 366 * day
)

// Rule keeps a backup if any of its parts does. Days are those of UTC, and weeks begin on Monday.
type Rule struct {
	Newest int `json:"newest"`
	Days   int `json:"days,omitempty"`
	Weeks  int `json:"weeks,omitempty"`
}

// Parse reads a list such as "48,14d,12w". Without a plain number, Newest is 1.
func Parse(text string) (Rule, error) {
	var r Rule
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		field, digits := &r.Newest, part
		if days, ok := strings.CutSuffix(part, "d"); ok {
			field, digits = &r.Days, days
		} else if weeks, ok := strings.CutSuffix(part, "w"); ok {
			field, digits = &r.Weeks, weeks
		}
		n, err := strconv.Atoi(digits)
		switch {
		case errors.Is(err, strconv.ErrSyntax):
			return Rule{}, fmt.Errorf("%q is not a number of backups, of days (d) or of weeks (w)", part)
		case err != nil, n < 1, n > Max:
			return Rule{}, fmt.Errorf("%q must be between 1 and %d", part, Max)
		case *field != 0:
			return Rule{}, fmt.Errorf("%q is the second value of its kind", part)
		}
		*field = n
	}
	r.Newest = max(r.Newest, 1)
	return r, nil
}

// String returns the text that Parse reads.
func (r Rule) String() string {
	text := strconv.Itoa(r.Newest)
	if r.Days != 0 {
		text += fmt.Sprintf(",%dd", r.Days)
	}
	if r.Weeks != 0 {
		text += fmt.Sprintf(",%dw", r.Weeks)
	}
	return text
}

// Validate fails for a rule that Parse would not return.
func (r Rule) Validate() error {
	_, err := Parse(r.String())
	return err
}

// HasPeriods reports whether the rule keeps days or weeks.
func (r Rule) HasPeriods() bool { return r.Days != 0 || r.Weeks != 0 }

// Span returns how far back the rule reaches with a backup at each interval, up to a century.
func (r Rule) Span(interval time.Duration) time.Duration {
	times := func(n int, each time.Duration) float64 { return float64(n) * float64(max(each, interval)) }
	span := max(times(r.Newest, interval), times(r.Days, day), times(r.Weeks, week))
	return time.Duration(min(span, float64(century)))
}

// Count returns how many of the newest backups include all that the rule keeps, up to Max.
func (r Rule) Count(interval time.Duration) int {
	if !r.HasPeriods() {
		return r.Newest
	}
	inSpan := math.Ceil(float64(r.Span(interval)) / float64(interval))
	atOnce := float64(r.Newest + r.Days + r.Weeks)
	return int(min(max(inSpan, atOnce), Max))
}

// Selection applies a Rule to one series of backups.
type Selection struct {
	rule        Rule
	seen        int
	days, weeks periods
}

// Select begins a Selection.
func (r Rule) Select() *Selection { return &Selection{rule: r, days: periods{}, weeks: periods{}} }

// Keeps takes the time of each intact backup, the newest backup first, and reports whether it stays.
func (s *Selection) Keeps(made time.Time) bool {
	recent := s.WantsMore()
	s.seen++
	// Truncate counts from a Monday's midnight in UTC.
	daily := s.days.add(made.Truncate(day), s.rule.Days)
	weekly := s.weeks.add(made.Truncate(week), s.rule.Weeks)
	return recent || daily || weekly
}

// WantsMore reports whether the next backup stays whatever its time is.
func (s *Selection) WantsMore() bool { return s.seen < s.rule.Newest }

// periods has the start of each period that has a backup, in Unix seconds.
type periods map[int64]bool

// add reports whether the period is new and within the limit.
func (p periods) add(start time.Time, limit int) bool {
	if p[start.Unix()] || len(p) >= limit {
		return false
	}
	p[start.Unix()] = true
	return true
}
