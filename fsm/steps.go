package fsm

import (
	"encoding/binary"
	"slices"
	"time"
)

// StepsKey holds the Steps of the cluster time.
var StepsKey = Key{Resource: "clock" + internalSuffix, Name: "steps"}

const (
	// maxSteps is how many steps the state remembers.
	maxSteps = 32
	// rounding is how far a date may be ahead of the clock that made it: some are rounded up.
	rounding = 2 * time.Second
	// lateness is for how long after a step back the wrong clock may have gone on making dates.
	// Workers are not corrected in the same second as servers.
	lateness = 10 * time.Minute
)

// Step is a jump of the cluster time.
type Step struct{ From, To time.Time }

// Steps is the history of the cluster time's jumps. With it, the time that has passed since a
// stored date can be measured as if by a monotonic clock. The zero value has no steps.
type Steps struct {
	// Offset is the sum of all steps, also of forgotten ones.
	Offset time.Duration
	// Recent are the latest steps, oldest first.
	Recent []Step
}

// Steps returns the history of the cluster time's jumps.
func (v *View) Steps() (s Steps) {
	o := v.Get(StepsKey)
	if o == nil || len(o.Data) < 8 {
		return s
	}
	number := func(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }
	s.Offset = time.Duration(number(o.Data))
	for b := o.Data[8:]; len(b) >= 16; b = b[16:] {
		s.Recent = append(s.Recent, Step{time.Unix(0, number(b)).UTC(), time.Unix(0, number(b[8:])).UTC()})
	}
	return s
}

// With returns the history after one more step.
func (s Steps) With(step Step) Steps {
	kept := s.Recent[max(0, len(s.Recent)-maxSteps+1):]
	return Steps{Offset: s.Offset + step.To.Sub(step.From), Recent: slices.Concat(kept, []Step{step})}
}

// Data is the data of the object at StepsKey: the offset, then each step's dates, all as
// big-endian nanoseconds.
func (s Steps) Data() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(s.Offset))
	for _, step := range s.Recent {
		b = binary.BigEndian.AppendUint64(b, uint64(step.From.UnixNano()))
		b = binary.BigEndian.AppendUint64(b, uint64(step.To.UnixNano()))
	}
	return b
}

// Last returns the latest step; it is zero if there was none.
func (s Steps) Last() Step {
	if len(s.Recent) == 0 {
		return Step{}
	}
	return s.Recent[len(s.Recent)-1]
}

// Adjust moves a stored date by the steps that came after it, so that now minus the result is the
// time that has really passed. After a step back a date can have occurred twice. The later
// occurrence counts, so a wait may get longer but never shorter.
func (s Steps) Adjust(date, now time.Time) time.Time {
	if date.IsZero() {
		return date
	}
	var shift time.Duration
	var skipped time.Time // the result if the cluster time never showed the date
	end := now
	for _, step := range slices.Backward(s.Recent) {
		if !date.Before(step.To.Truncate(time.Second)) && !date.After(end.Add(rounding)) {
			return date.Add(shift)
		}
		if skipped.IsZero() && date.After(step.From) && (date.Before(step.To) || date.Sub(step.From) < lateness) {
			skipped = step.To.Add(shift)
		}
		shift, end = shift+step.To.Sub(step.From), step.From
	}
	switch {
	case !skipped.IsZero() && date.After(end):
		return skipped
	case !date.After(end.Add(rounding)):
		return date.Add(shift)
	}
	return date
}
