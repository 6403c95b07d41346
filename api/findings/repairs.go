package findings

import (
	"fmt"
	"time"
)

const (
	// repairAge is how long a repair is reported.
	repairAge = 7 * day
	// repeatedRepairs within that time mean that the disk is failing.
	repeatedRepairs = 3
)

// repairs reports the corrupt files that a server has repaired.
func (v *verdict) repairs(s *server) {
	recent := 0
	for _, r := range s.Server.Repairs() {
		if s.Server.Sent.Sub(r.Time).Abs() < repairAge {
			recent++
		}
	}
	if recent == 0 {
		return
	}
	last := s.Server.Repairs()[len(s.Server.Repairs())-1]
	text := fmt.Sprintf("%s was corrupt at %s (%s), and was repaired: %s", last.File, last.Time.Format(time.RFC3339), last.Cause, last.Action)
	c := v.check("repair", s.subject)
	if recent < repeatedRepairs {
		c.add(Warning, text, "check its disk: dmesg; smartctl")
		return
	}
	c.add(Failed, fmt.Sprintf("%d repairs within 7 days; last, %s", recent, text), "replace its disk; if the cause is mended, remove repairs.json from its data directory")
}
