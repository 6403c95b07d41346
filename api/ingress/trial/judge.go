package trial

import (
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	// Duration is the longest trial. With the steps around it, a rollout takes less than 30 s more.
	Duration = 27 * time.Second
	// MaxShare is the highest Watch.Share of a trial. A higher one fails more visitors before a proof, and a lower
	// one leaves too few requests for a rare path.
	MaxShare = 1.0 / 3

	// A trial without a suspicion ends after clearRequests, but lasts clearTime, so that a flood cannot end it.
	clearRequests = 300
	clearTime     = 10 * time.Second
	// A slow start looks like a hang until it ends. So a hang is a proof only after hangProofTime, and if it was
	// still seen after warmUp.
	warmUp        = 15 * time.Second
	hangProofTime = 25 * time.Second

	// A revision is worse if it fails at least minRate of a row's requests, and minRatio times as often as the other.
	minRate, minRatio = 0.05, 4
	// A proof also needs minFailures, and a p-value below significance, which all rows share (Bonferroni).
	minFailures  = 5
	significance = 3e-5
)

// Verdict is the result of Judge. The zero value says that the comparison goes on.
type Verdict struct {
	// Proof is set if the new pods are worse than the old ones.
	Proof *Proof
	// Passed says why the trial is over without a proof, or is "".
	Passed string
}

// Proof is a row that shows a difference. It is a stored format.
type Proof struct {
	Route string `json:"route"`
	// Request is like Key.Prefix. With Example, it is only one of the requests that were counted.
	Request string `json:"request"`
	Example bool   `json:"example,omitempty"`
	Probe   bool   `json:"probe,omitempty"`
	// Status is that of the last error, or zero for a hang.
	Status int  `json:"status,omitempty"`
	New    Side `json:"new"`
	Old    Side `json:"old"`
}

// Describe returns a sentence without a capital letter and a period. It takes the numbers of the revisions.
func (p *Proof) Describe(failed, working int64) string {
	requests, how := "requests", "without a response"
	if p.Probe {
		requests = "probes"
	}
	if p.Status != 0 {
		how = fmt.Sprint("with status ", p.Status)
	}
	which := "for " + p.Request
	if p.Example {
		which = "such as " + p.Request
	}
	return fmt.Sprintf("revision %d failed %d of %d %s %s %s, while revision %d failed %d of %d (%s)",
		failed, p.New.Failures, p.New.Requests, requests, which, how, working, p.Old.Failures, p.Old.Requests, p.Route)
}

// Judge takes the counts of all proxies, and how long the new pods have served.
func Judge(c Counts, serving time.Duration) Verdict {
	if proof := findProof(c, serving); proof != nil {
		return Verdict{Proof: proof}
	}
	suspected := c.suspects()
	oldFails := slices.ContainsFunc(c.Rows, func(r Row) bool { return proves(r.Hang, r.Old, r.New, c.Tested) })
	switch {
	case oldFails && !suspected:
		return Verdict{Passed: "only the old pods fail"}
	case serving >= Duration, !suspected && serving >= clearTime && c.Requests >= clearRequests:
		return Verdict{Passed: fmt.Sprintf("it has served %d compared requests, and no difference was proven", c.Requests)}
	}
	return Verdict{}
}

func (c Counts) suspects() bool {
	return slices.ContainsFunc(c.Rows, func(r Row) bool { return isWorse(r.Hang, r.New, r.Old) })
}

// findProof prefers the most specific row, or returns nil.
func findProof(c Counts, serving time.Duration) (proof *Proof) {
	longest := -1
	for _, row := range c.Rows {
		mayBeStarting := row.Hang && (serving < hangProofTime || row.Last.At < warmUp)
		if mayBeStarting || len(row.Prefix) <= longest || !proves(row.Hang, row.New, row.Old, c.Tested) {
			continue
		}
		longest = len(row.Prefix)
		proof = &Proof{
			Route: row.Route, Request: row.Last.Request, Example: row.Last.Request != row.Prefix, Probe: row.Probe,
			Status: row.Last.Status, New: row.New, Old: row.Old,
		}
	}
	return proof
}

// isWorse reports whether a has failed much more often than b. That may be chance. A side that has served one
// of a row's requests does not hang there. A prompt redirect or rejection may come from a login check before the hang.
func isWorse(hang bool, a, b Side) bool {
	if a.Failures == 0 || (hang && a.Failures+a.Rejections+a.Redirects < a.Requests) {
		return false
	}
	return a.rate() >= max(minRate, minRatio*b.rate())
}

func (s Side) rate() float64 { return float64(s.Failures) / float64(max(s.Requests, 1)) }

// proves reports whether a is worse than b beyond chance. tests is the number of rows that could have shown that.
//
// An error or a hang in the place of a rejection harms no visitor, and a scanner can find one. So the difference must remain
// if rejections count as failures too.
func proves(hang bool, a, b Side, tests int) bool {
	if a.Failures < minFailures || !isWorse(hang, a, b) {
		return false
	}
	limit := significance / float64(max(tests, 1))
	return fisher(a.Failures, a.Requests, b.Failures, b.Requests) < limit &&
		fisher(a.Failures+a.Rejections, a.Requests, b.Failures+b.Rejections, b.Requests) < limit
}

// fisher is the one-sided exact test. It returns the chance that a or more of all failures are among the first n
// requests, if failures fall at random. The other m requests have b failures. It returns 1 unless a is above its mean.
func fisher(a, n, b, m int) float64 {
	valid := a >= 0 && a <= n && b >= 0 && b <= m
	if !valid || float64(a)*float64(m) <= float64(b)*float64(n) {
		return 1
	}
	const maxTerms = 1000 // the terms shrink quickly, unless a node has made its counts up
	term := math.Exp(logChoose(n, a) + logChoose(m, b) - logChoose(n+m, a+b))
	sum := term
	for range min(n-a, b, maxTerms) {
		term *= float64(n-a) * float64(b) / (float64(a+1) * float64(m-b+1))
		sum += term
		a++
		b--
	}
	return sum
}

func logChoose(n, k int) float64 {
	logFactorial := func(n int) float64 {
		value, _ := math.Lgamma(float64(n) + 1) // the sign is positive
		return value
	}
	return logFactorial(n) - logFactorial(k) - logFactorial(n-k)
}
