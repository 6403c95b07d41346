package record

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/health/history"
)

// matches reports whether the texts contain each word of the search. An empty search matches all.
func (rd reading) matches(texts ...string) bool {
	all := strings.ToLower(strings.Join(texts, " "))
	for word := range strings.FieldsSeq(strings.ToLower(rd.query.Search)) {
		if !strings.Contains(all, word) {
			return false
		}
	}
	return true
}

// searchEvents keeps the events that match, and the incidents that have one. It sees only what the user may read.
func (rd reading) searchEvents() {
	if rd.query.Search == "" {
		rd.out.Events = withoutLooseCauses(rd.out.Events)
		return
	}
	subjects := map[string]string{} // by ID
	for _, e := range rd.out.Events {
		subjects[e.ID] = e.Subject
	}
	differs := func(e history.Event) bool { return !rd.matches(textsOf(e, subjects[e.CausedBy])...) }
	rd.out.Events = withoutLooseCauses(slices.DeleteFunc(rd.out.Events, differs))
	found := rd.out.Incidents[:0]
	for _, in := range rd.out.Incidents {
		heading := append(textsOf(in.Cause, ""), string(in.Status))
		if rd.matches(heading...) {
			found = append(found, in)
			continue
		}
		if len(in.Affected) > 0 {
			heading = slices.Concat(heading, []string{"affected"}, in.Affected)
		}
		in.Details = slices.DeleteFunc(in.Details, differs)
		if len(in.Details) > 0 || rd.matches(heading...) {
			found = append(found, in)
		}
	}
	rd.out.Incidents = found
}

// textsOf returns what the row of an event shows, except its times. cause is the subject of its cause, or "".
func textsOf(e history.Event, cause string) []string {
	texts := []string{string(e.Kind), string(e.Status), e.Subject, e.Namespace + "/" + e.Name, e.Message, e.Detail}
	if e.Planned {
		texts = append(texts, "planned")
	}
	if e.End.IsZero() {
		texts = append(texts, "ongoing")
	}
	if e.User != "" {
		texts = append(texts, "by "+access.ShortName(e.User), e.User)
	}
	if e.Repeats > 0 {
		texts = append(texts, fmt.Sprintf("on and off, %d times", e.Repeats+1))
	}
	if e.LostSeconds != nil {
		texts = append(texts, fmt.Sprint(*e.LostSeconds, " s lost"))
	}
	if cause != "" {
		texts = append(texts, "caused by "+cause)
	}
	return slices.Concat(texts, e.Leads.Lines(time.UTC), e.Leads.Text(e.Start, time.UTC))
}
