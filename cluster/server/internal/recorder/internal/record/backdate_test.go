package record

import (
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/history"
)

// The outage lasts from second 290 to 400, across the end of a frame, and is found at 320.
// The first error is known at 330.
func TestOutageIsKeptFromItsFirstErrorWithItsLeads(t *testing.T) {
	at := func(second int) time.Time { return time.Date(2030, 1, 1, 0, 0, second, 0, time.UTC) }
	outage := findings.Finding{
		Key: "site:shop", Check: "site", Subject: "host/shop", Namespace: "shop", Status: findings.Failed, Since: at(290),
		Leads: &findings.Leads{Changes: []findings.Lead{{Resource: "secrets"}, {Resource: "configmaps"}}},
	}
	r := Load(Objects{}, nil)
	for second := 0; second <= 600; second += 5 {
		site := findings.Site{Host: "shop", Resource: "ingresses", Namespace: "shop", State: findings.OK}
		if second >= 320 && second <= 400 {
			site.State, site.Findings = findings.Failed, []findings.Finding{outage}
			if second < 330 {
				site.Findings[0].Since = at(310)
			}
		}
		r.Observe(&findings.Report{Time: at(second), Sites: []findings.Site{site}, Findings: site.Findings})
	}
	for _, since := range []time.Duration{time.Hour, history.Retention} {
		query := history.Query{Since: since, MayRead: func(f findings.Finding) bool { return f.Resource != "secrets" }}
		got := Load(Objects{}, r.Changes()).Report(at(600), query, nil)
		if s := got.Sites[0]; s.DownSeconds != 110 || s.UpSeconds != 490 {
			t.Errorf("in %v it was down for %d s, and up for %d s", since, s.DownSeconds, s.UpSeconds)
		}
		if e := got.Events[0]; !e.Start.Equal(at(290)) || len(e.Leads.Changes) != 1 || !e.Leads.Partial {
			t.Errorf("the event begins at %v, and has the leads %+v", e.Start, e.Leads)
		}
	}
}
