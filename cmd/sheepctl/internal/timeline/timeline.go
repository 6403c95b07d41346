// Package timeline prints the cluster's history as text.
package timeline

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shepherd-project/shepherd/api/base/words"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
)

const (
	dateAndTime = "Jan 02 15:04:05"
	// maxDetails limits the lines below an incident, and maxAffected the subjects in its own line.
	maxDetails  = 10
	maxAffected = 3
)

// Print puts the newest incidents and the summaries last, where a terminal shows them. A terminal of that width gets
// a paragraph for each incident. With a width of 0, they are a table.
func Print(w io.Writer, r *history.Report, zone *time.Location, width int) error {
	out := bufio.NewWriter(w)
	if width > 0 {
		printParagraphs(out, r, zone, width)
	} else if err := printIncidents(screen.NewColumns(out, 2), r, zone); err != nil {
		return err
	}
	if len(r.Events) == 0 {
		screen.Wrap(out, width, "No events found since "+beginning(r).In(zone).Format(dateAndTime+" MST")+".")
	}
	printSites(out, r, zone, width)
	printNodes(out, r, zone, width)
	printLargest(out, r, zone, width)
	if r.Partial {
		printNote(out, width, "Your role shows only a part of the cluster.")
	}
	for _, warning := range r.Warnings {
		printNote(out, width, "Warning: "+warning)
	}
	return out.Flush()
}

// printIncidents gives each incident a line, and indents its details below it.
func printIncidents(w *screen.Columns, r *history.Report, zone *time.Location) error {
	if len(r.Incidents) > 0 {
		w.Printf("START (%s)\tEND\tLASTED\tKIND\tSTATUS\tEVENT\n", r.Time.In(zone).Format("MST"))
	}
	subjects := subjectsByID(r)
	for _, in := range r.Incidents {
		start := in.Start.In(zone)
		end, lasted := endAndLength(start, in.End, r.Time)
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s%s\n", start.Format(dateAndTime), end, lasted,
			in.Cause.Kind, statusOfIncident(in), describe(in.Cause, subjects), describeAffected(in.Affected))
		for _, lead := range leadsOf(in, zone) {
			w.Printf("\t\t\t\t\t  %s\n", lead)
		}
		in.Details = detailsOf(in, r)
		details := mostImportant(in.Details)
		for _, e := range details {
			end, lasted := endAndLength(e.Start.In(zone), e.End, r.Time)
			w.Printf("  %s\t%s\t%s\t%s\t%s\t  %s\n", timeAfter(start, e.Start), end, lasted, e.Kind, statusOf(e), describe(e, subjects))
		}
		if more := len(in.Details) - len(details); more > 0 {
			w.Printf("\t\t\t\t\t  and %d more: search for a subject, or use -o json\n", more)
		}
	}
	return w.Flush()
}

// beginning is that of the report's range, or of a history that is younger.
func beginning(r *history.Report) time.Time {
	if r.Began.After(r.From) {
		return r.Began
	}
	return r.From
}

func subjectsByID(r *history.Report) map[string]string {
	subjects := map[string]string{}
	for _, in := range r.Incidents {
		subjects[in.Cause.ID] = in.Cause.Subject
		for _, e := range in.Details {
			subjects[e.ID] = e.Subject
		}
	}
	return subjects
}

func statusOfIncident(in history.Incident) string {
	if in.Status == findings.OK {
		return statusOf(in.Cause)
	}
	return string(in.Status)
}

// leadsOf returns those of an incident's first finding if the incident begins with a rollout, or else of its cause.
func leadsOf(in history.Incident, zone *time.Location) []string {
	e := in.Cause
	hasLeads := func(e history.Event) bool { return e.Leads != nil }
	if i := slices.IndexFunc(in.Details, hasLeads); i >= 0 && e.Kind == history.Rollout {
		e = in.Details[i]
	}
	return e.Leads.Text(e.Start, zone)
}

// detailsOf leaves out the planned warnings of the command that has installed the cluster.
func detailsOf(in history.Incident, r *history.Report) []history.Event {
	if in.Cause.Kind != history.Command || !in.Start.Before(r.Began) {
		return in.Details
	}
	return slices.DeleteFunc(slices.Clone(in.Details), func(e history.Event) bool { return e.Planned })
}

// mostImportant returns at most maxDetails, in their order. It prefers what users did, and then failures.
func mostImportant(details []history.Event) []history.Event {
	rank := func(e history.Event) int {
		switch {
		case e.Kind == history.Namespace:
			return 0
		case e.Status == findings.Failed && !e.Planned:
			return 1
		}
		return 2
	}
	kept := slices.Clone(details)
	slices.SortStableFunc(kept, func(a, b history.Event) int { return cmp.Compare(rank(a), rank(b)) })
	kept = kept[:min(len(kept), maxDetails)]
	slices.SortStableFunc(kept, func(a, b history.Event) int { return a.Start.Compare(b.Start) })
	return kept
}

// endAndLength returns two cells, in the zone of start.
func endAndLength(start, end, now time.Time) (until, lasted string) {
	if end.IsZero() {
		return "ongoing", length(now.Sub(start))
	}
	return timeAfter(start, end), length(end.Sub(start))
}

// timeAfter formats t in the zone of an earlier cell, and without the date if that is the same.
func timeAfter(earlier, t time.Time) string {
	t = t.In(earlier.Location())
	if t.Format(time.DateOnly) == earlier.Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(dateAndTime)
}

func statusOf(e history.Event) string {
	switch {
	case e.Planned:
		return "planned"
	case e.Kind == history.Rollout && e.End.IsZero() && e.Status == findings.OK:
		return "running"
	}
	return string(e.Status)
}

func describeAffected(subjects []string) string {
	if len(subjects) == 0 {
		return ""
	}
	return "; affected " + words.Some(subjects, maxAffected)
}

func describe(e history.Event, subjects map[string]string) string {
	parts := []string{e.Message}
	if e.Subject != "cluster" {
		parts[0] = e.Subject + ": " + e.Message
	}
	if e.LostSeconds != nil {
		parts = append(parts, fmt.Sprintf("%g s lost", *e.LostSeconds))
	}
	if e.Repeats > 0 {
		parts = append(parts, fmt.Sprintf("on and off, %d times", e.Repeats+1))
	}
	if e.Detail != "" {
		parts = append(parts, e.Detail)
	}
	if cause := subjects[e.CausedBy]; e.CausedBy != "" && cause != "" {
		parts = append(parts, "caused by "+cause)
	}
	if e.User != "" {
		parts = append(parts, "by "+access.ShortName(e.User))
	}
	return strings.Join(parts, "; ")
}

func length(d time.Duration) string {
	switch {
	case d <= 0:
		return "-"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	}
	return duration.HumanDuration(d)
}
