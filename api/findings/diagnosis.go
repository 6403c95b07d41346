package findings

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	clockWarning = time.Second
	clockFailure = time.Minute
	// renewalGrace is how long a certificate may be past half of its life.
	renewalGrace = time.Hour
)

// machine is a server or a node, with its response. That is empty unless it was asked.
type machine struct {
	Response
	subject string
	asked   bool
	down    bool
}

func (v *verdict) machine(subject string) machine {
	if r := v.Responses[subject]; r != nil {
		return machine{Response: *r, subject: subject, asked: true}
	}
	return machine{subject: subject}
}

// responded reports whether there is a diagnosis.
func (m *machine) responded() bool { return m.asked && m.Err == nil }

// unchecked records the checks that lack the machine's response. One that is down has its own finding.
func (v *verdict) unchecked(m *machine, checks ...string) {
	if m.Err != nil && !m.down {
		v.unknown(m.subject, m.Err, checks...)
	}
}

func (v *verdict) kubeconfig() {
	if c := v.Kubeconfig; c != nil {
		v.certificate("kubeconfig", wire.Validity{NotBefore: c.NotBefore, NotAfter: c.NotAfter}, "copy admin.kubeconfig from a server again; the servers renew only their own copy")
	}
}

// common judges what servers and nodes both report.
func (v *verdict) common(m *machine, d wire.Diagnosis) {
	if errors.Is(m.Err, ErrOlder) {
		v.builds["an older version"] = append(v.builds["an older version"], m.subject)
	}
	if !m.responded() {
		v.unchecked(m, "clock", "certificate", "version")
		return
	}
	if d.Build != "" {
		v.builds[d.Build] = append(v.builds[d.Build], m.subject)
	}
	v.certificate(m.subject, d.Certificate, "look for renewal errors in its log, and check its clock and free disk space")
	if !m.Sent.IsZero() {
		offset, spread := m.offset(d)
		v.clock(m.subject, offset-v.reference, spread+v.spread)
	}
}

func (v *verdict) clock(subject string, offset, spread time.Duration) {
	c, text := v.check("clock", subject), fmt.Sprintf("%v from the servers' median (±%v)", offset.Round(time.Millisecond), spread.Round(time.Millisecond))
	const remedy = "turn on time synchronization: `timedatectl set-ntp true`"
	switch least := offset.Abs() - spread; {
	case least > clockFailure:
		c.add(Failed, text, remedy)
	case least > clockWarning:
		c.add(Warning, text, remedy)
	case spread > clockWarning:
		c.add(Unknown, text+": the response was too slow to tell", "run doctor again, or closer to the cluster")
	default:
		c.ok(text)
	}
}

// offset is how far the machine's clock is ahead of the client's, computed as in NTP.
func (m *machine) offset(d wire.Diagnosis) (offset, spread time.Duration) {
	spread = max(m.Received.Sub(m.Sent)-d.Sent.Sub(d.Received), 0) / 2
	return d.Received.Sub(m.Sent.Add(spread)), spread
}

// findReference takes the median, so that one wrong clock, also the client's, blames no other.
func (v *verdict) findReference() {
	var samples [][]time.Duration
	for _, s := range v.servers {
		if s.responded() && !s.Sent.IsZero() {
			offset, spread := s.offset(s.Server.Diagnosis)
			samples = append(samples, []time.Duration{offset, spread})
		}
	}
	if len(samples) == 0 {
		return
	}
	if len(samples)%2 == 0 {
		samples = append(samples, []time.Duration{0, 0}) // the client breaks the tie
	}
	slices.SortFunc(samples, slices.Compare)
	v.reference, v.spread = samples[len(samples)/2][0], samples[len(samples)/2][1]
	if v.reference.Abs()-v.spread > clockWarning {
		v.check("clock", "this machine").add(Warning, fmt.Sprintf("%v from the servers' median", -v.reference.Round(time.Millisecond)),
			"turn on time synchronization here and on the servers: `timedatectl set-ntp true`")
	}
}

func (v *verdict) clusterTime() time.Time { return v.Now.Add(v.reference) }

func (v *verdict) certificate(subject string, life wire.Validity, remedy string) {
	c, now, end := v.check("certificate", subject), v.clusterTime(), life.NotAfter.UTC().Format(time.RFC3339)
	switch {
	case life.NotAfter.IsZero():
		c.add(Unknown, "it reported no certificate", remedy)
	case now.After(life.NotAfter):
		c.add(Failed, "expired at "+end, remedy)
	case now.Before(life.NotBefore):
		c.add(Failed, "not valid before "+life.NotBefore.UTC().Format(time.RFC3339), "correct the clocks; then "+remedy)
	case life.NeedsRenewal(now.Add(-renewalGrace)):
		c.add(Warning, "due for renewal; expires at "+end, remedy)
	default:
		c.ok("valid until " + end)
	}
}

func (v *verdict) versions() {
	const remedy = "finish the upgrade with `sheepctl cluster upgrade`, or by hand: one server at a time, then the agents"
	c := v.check("version", "cluster")
	var groups []string
	for _, build := range slices.Sorted(maps.Keys(v.builds)) {
		groups = append(groups, fmt.Sprintf("%s on %s", build, some(v.builds[build])))
	}
	text := strings.Join(groups, "; ")
	switch {
	case len(groups) > 1:
		c.add(Warning, "versions differ: "+text, remedy).Planned = true
	case v.Status.LevelNote != "":
		f := c.add(Warning, fmt.Sprintf("command level %d: %s", v.Status.Level, v.Status.LevelNote), remedy)
		f.Planned, f.CausedBy = true, v.firstDownServer()
	case len(groups) == 1 && !slices.ContainsFunc(v.found, func(f *Finding) bool { return f.Check == "version" }): // none is unknown
		c.ok(text)
	}
}
