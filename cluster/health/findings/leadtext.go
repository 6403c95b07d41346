package findings

import (
	"fmt"
	"time"
)

// Text returns the leads for people, as lines that may be indented and may quote tenants. A change has its distance
// from Began, or from began if the leads lack that. l may be nil.
func (l *Leads) Text(began time.Time, zone *time.Location) (lines []string) {
	if l == nil {
		return nil
	}
	if !l.Began.IsZero() {
		began = l.Began
	}
	intro := ""
	if l.CauseUnknown {
		intro = "The cause is unknown. "
	}
	heading := func(text string) {
		lines = append(lines, intro+text)
		intro = ""
	}
	if len(l.Suspects) > 0 {
		heading("Suspects:")
	}
	for _, s := range l.Suspects {
		lines = append(lines, "  "+s.Subject+": "+s.Message)
		if s.CausedBy != nil {
			lines = append(lines, "    Its cause is "+s.CausedBy.title())
		}
	}
	if len(l.Changes) > 0 {
		heading("These objects changed before:")
		lines = append(lines, changeTable(l.Changes, func(t time.Time) time.Duration { return began.Sub(t) })...)
	}
	if !l.SeenSince.IsZero() {
		heading("The server knows no changes before " + l.SeenSince.In(zone).Format("Jan 02 15:04:05 MST") + ".")
	} else if len(l.Changes)+len(l.Periodic) == 0 && !l.Partial {
		heading("Nothing changed in the day before.")
	}
	if len(l.LaterChanges) > 0 {
		heading("These objects changed afterwards:")
		lines = append(lines, changeTable(l.LaterChanges, func(t time.Time) time.Duration { return t.Sub(began) })...)
	}
	if len(l.Periodic) > 0 {
		heading("Periodic edits are left out: " + l.periodicText() + ".")
	}
	if l.Partial {
		heading("Suspects or changes outside your role or namespace are not shown.")
	}
	if len(l.Commands) > 0 {
		heading("Look at:")
	}
	for _, command := range l.Commands {
		lines = append(lines, "  "+command)
	}
	return lines
}

func (l Lead) title() string {
	if l.Subject == "cluster" {
		return "that " + l.Message
	}
	return l.Subject + ": " + l.Message
}

func changeTable(changes []Lead, distance func(time.Time) time.Duration) (lines []string) {
	width := 0
	for _, c := range changes {
		width = max(width, len(Duration(distance(c.Time))))
	}
	for _, c := range changes {
		lines = append(lines, fmt.Sprintf("  %*s  %s", width, Duration(distance(c.Time)), c.changeText()))
	}
	return lines
}

// Duration returns a length of time in one unit, such as "13 s" or "2 min". A negative one is "0 s".
func Duration(d time.Duration) string {
	switch {
	case d < 100*time.Second:
		return fmt.Sprintf("%d s", max(d, 0)/time.Second)
	case d < 100*time.Minute:
		return fmt.Sprintf("%d min", d.Round(time.Minute)/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h", d.Round(time.Hour)/time.Hour)
	}
	return fmt.Sprintf("%d d", d.Round(day)/day)
}
