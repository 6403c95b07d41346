package target

import (
	"context"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/cluster/server/internal/notify/internal/plan"
)

const (
	alertsPath = "/api/v2/alerts"
	// alertLife is how long an alert fires without being sent again. It is much longer than the
	// interval of repetitions, because an alert that expires while there is no leader looks resolved.
	alertLife = time.Hour
	// eventLife lets the alert of an event outlast Alertmanager's group_wait and group_interval.
	eventLife = 6 * time.Minute
)

// alert is a postableAlert of Alertmanager's API v2. Its labels are its identity.
type alert struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	StartsAt    time.Time         `json:"startsAt"`
	EndsAt      time.Time         `json:"endsAt"`
}

func (w webhook) postAlerts(ctx context.Context, m Message) error {
	for records := range slices.Chunk(m.Records, maxProblems) {
		var alerts []alert
		for _, r := range records {
			alerts = append(alerts, alertsOf(m, r)...)
		}
		if err := w.postJSON(ctx, alerts); err != nil {
			return err
		}
	}
	return nil
}

// alertsOf returns an alert for each value of the label "severity". The one that does not apply is
// resolved, because it may still fire from before a change of severity.
func alertsOf(m Message, r plan.Record) []alert {
	newAlert := func(severity string, end time.Time) alert {
		start := r.Started
		if start.After(end) { // Alertmanager would refuse it
			start = end
		}
		return alert{
			Labels:      map[string]string{"alertname": "ShepherdFinding", "cluster": m.Cluster, "check": r.Check, "subject": r.Subject, "key": r.Key, "severity": severity},
			Annotations: map[string]string{"summary": r.Cause, "description": r.Effect, "remedy": r.Remedy, "detail": r.Detail},
			StartsAt:    start, EndsAt: end,
		}
	}
	severity, other := "critical", "warning"
	if r.Severity == plan.Warning {
		severity, other = other, severity
	}
	switch {
	case r.Event:
		return []alert{newAlert(severity, m.Time.Add(eventLife))}
	case r.Open():
		return []alert{newAlert(severity, m.Time.Add(alertLife)), newAlert(other, m.Time.Add(-time.Minute))}
	}
	return []alert{newAlert(severity, r.Ended), newAlert(other, r.Ended)}
}
