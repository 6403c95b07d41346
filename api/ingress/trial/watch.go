// Package trial compares two revisions of a Deployment by what their visitors get. It is pure.
//
//	1  controllers/internal/deployment/trial.go  names the pods of both revisions in a Watch
//	2  cluster/health/monitor/trials.go          sends it to each proxy, about twice a second
//	3  agent/ingress/proxy/comparison.go         assigns requests at random, and counts them in a Tally
//	4  Merge                                     adds the Reports up
//	5  Judge                                     gives the verdict, which the controller stores
//
// The comparison is a randomized experiment. If the revisions are alike, the outcome of a request is independent of
// its assignment, whatever visitors send and whenever a database fails. So Fisher's exact test applies (judge.go).
// The test needs one chance of assignment for all requests, so the counts begin again when Watch.Share changes.
//
// The proxies keep the counts and the time of serving, so a new leader continues a trial.
package trial

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// Path takes a Watch by POST, and responds with a Report. An agent serves it to the servers alone.
const Path = "/ingress/trial"

// ConditionStalled is true on a Deployment that a comparison has rolled back, and its message has the proof.
// Helm 4 and Flux print the message of a condition with this type.
const ConditionStalled = "Stalled"

// A Watch asks a proxy about the pods of one rollout. The proxy forgets it unless it is repeated.
type Watch struct {
	// ID is the Deployment's UID, and Revision its new revision.
	ID       string `json:"id"`
	Revision int64  `json:"revision"`
	// Services select the pods of both revisions.
	Namespace string   `json:"namespace"`
	Services  []string `json:"services"`
	// New and Old are pod IPs.
	New []netip.Addr `json:"new,omitempty"`
	Old []netip.Addr `json:"old,omitempty"`
	// Share is the chance that a request goes to a new pod. If it is zero, the proxy only connects to the pods.
	Share float64 `json:"share,omitempty"`
	// OnTrial says that the old pods can take all requests.
	OnTrial bool `json:"onTrial,omitempty"`
	// Checks are the sites' probes. The proxy sends each to one pod of each revision.
	Checks []routetable.Check `json:"checks,omitempty"`
}

// A Report is the response to a Watch.
type Report struct {
	// Listed says that a route leads to one of the Services.
	Listed bool `json:"listed,omitempty"`
	// Routed says that a route leads to an old pod that accepts connections.
	Routed bool `json:"routed,omitempty"`
	// Accepting and Refusing are new pods. One that is not in the routes yet is in neither.
	Accepting []netip.Addr `json:"accepting,omitempty"`
	Refusing  []netip.Addr `json:"refusing,omitempty"`
	// Serving is the time since the last of Accepting began to accept.
	Serving time.Duration `json:"servingNanos,omitempty"`
	// Share is that of the counts.
	Share  float64 `json:"share,omitempty"`
	Counts Counts  `json:"counts,omitzero"`
}

// DropInvalid removes the rows that no proxy makes. A proof is stored and printed, so a node must not choose its text.
func (r *Report) DropInvalid() {
	const mostRows, longestText = 4 * maxRows, 400
	isPlain := func(text string) bool {
		return len(text) <= longestText && !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' })
	}
	isCount := func(s Side) bool { return min(s.Failures, s.Rejections, s.Redirects) >= 0 && s.Failures <= s.Requests }
	rows := slices.DeleteFunc(r.Counts.Rows, func(row Row) bool {
		return !isPlain(row.Route) || !isPlain(row.Last.Request) || !isCount(row.New) || !isCount(row.Old)
	})
	r.Counts.Rows = rows[:min(len(rows), mostRows)]
}

// Evidence is what all proxies have reported about a revision.
type Evidence struct {
	Revision int64
	// Awaited says that no proxy has a route, but one may still respond.
	Awaited bool
	// Incomplete says that the counts of a proxy may still come. They could have a proof.
	Incomplete bool
	Report
}

// Merge adds up reports. It leaves out the counts of another share.
func Merge(share float64, reports []Report) Report {
	sum := Report{Share: share}
	at := map[Key]int{}
	for _, r := range reports {
		sum.Listed = sum.Listed || r.Listed
		sum.Routed = sum.Routed || r.Routed
		sum.Accepting = append(sum.Accepting, r.Accepting...)
		sum.Refusing = append(sum.Refusing, r.Refusing...)
		sum.Serving = max(sum.Serving, r.Serving)
		if r.Share != share {
			continue
		}
		sum.Counts.Requests += r.Counts.Requests
		sum.Counts.Tested += r.Counts.Tested
		for _, row := range r.Counts.Rows {
			if i, known := at[row.Key]; known {
				sum.Counts.Rows[i].add(row)
			} else {
				at[row.Key] = len(sum.Counts.Rows)
				sum.Counts.Rows = append(sum.Counts.Rows, row)
			}
		}
	}
	slices.SortFunc(sum.Counts.Rows, compareRows)
	return sum
}
