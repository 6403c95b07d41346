package trial

import (
	"cmp"
	"flag"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

var releases = flag.Uint64("releases", 1000, "number of generated releases of each kind")

const (
	never    = time.Hour
	pollTime = 500 * time.Millisecond
)

// release is a model of a trial with 20 requests a second. It has the real Tally and the real Judge.
type release struct {
	*rand.Rand
	proxies int
	share   float64
	// timeout is when the visitors give up.
	timeout time.Duration
	// extra returns the path of a further request, or "". It is called 20 times a second.
	extra func() string
	// respond is the application.
	respond func(isNew bool, path string, now time.Duration) (status int, takes time.Duration)
	// lostAt is when a proxy's node is lost, and the leader reads nothing from blindAt to blindUntil.
	lostAt, blindAt, blindUntil time.Duration
}

func newRelease(seed uint64) *release {
	r := &release{Rand: rand.New(rand.NewPCG(seed, 152)), lostAt: never, extra: func() string { return "" }}
	r.proxies = 1 + r.IntN(3)
	r.share = pick(r, MaxShare, 0.25) // for one or two replicas, or for three
	r.timeout = pick(r, 2*time.Second, 5*time.Second, time.Minute)
	return r
}

func pick[T any](r *release, values ...T) T { return values[r.IntN(len(values))] }

func (r *release) within(limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}

// path gives /order a tenth of the traffic.
func (r *release) path() string {
	return pick(r, "/order", "/", "/", "/", "/", "/cart", "/static/app.js", "/api/v1/items", "/item/*", r.word())
}

func (r *release) word() string {
	return "/" + string([]byte{'a' + byte(r.IntN(26)), 'a' + byte(r.IntN(26)), 'x'})
}

type result struct {
	Verdict
	at, firstError time.Duration
	errors         int // of the new pod's visitors
}

func (r *release) run() (out result) {
	type event struct {
		at time.Duration
		do func()
	}
	var pending []event
	tallies := make([]Tally, r.proxies)
	send := func(t *Tally, path string, probe, isNew bool, now time.Duration) {
		request := NewRequest("Ingress/shop/web", "GET "+path, probe)
		if !probe && !t.Admits(request, now) {
			return
		}
		status, takes := r.respond(isNew, path, now)
		if takes > HangTime {
			pending = append(pending, event{now + HangTime, func() { t.Hung(request, isNew, now+HangTime) }})
		}
		if takes < r.timeout || (!probe && takes < r.timeout+10*time.Second) { // the proxy outwaits a visitor
			pending = append(pending, event{now + takes, func() { t.Responded(request, isNew, takes > HangTime, status, now+takes) }})
		}
		if isNew && !probe && (status >= 500 || takes >= r.timeout) {
			out.errors++
			out.firstError = cmp.Or(out.firstError, now)
		}
	}
	for now := 50 * time.Millisecond; ; now += 50 * time.Millisecond {
		for _, path := range []string{r.path(), r.extra()} {
			if path != "" {
				send(&tallies[r.IntN(len(tallies))], path, false, r.Float64() < r.share, now)
			}
		}
		pending = slices.DeleteFunc(pending, func(e event) bool {
			if e.at <= now {
				e.do()
			}
			return e.at <= now
		})
		if now >= r.lostAt && len(tallies) > 1 {
			tallies, r.lostAt = tallies[1:], never
		}
		if now%pollTime != 0 || (now >= r.blindAt && now < r.blindUntil) {
			continue
		}
		for range tallies[0].Probes() {
			send(&tallies[0], "/", true, true, now)
			send(&tallies[0], "/", true, false, now)
		}
		var reports []Report
		for i := range tallies {
			reports = append(reports, Report{Share: MaxShare, Counts: tallies[i].Counts()})
		}
		if out.Verdict = Judge(Merge(MaxShare, reports).Counts, now); out.Verdict != (Verdict{}) {
			out.at = now
			return out
		}
	}
}

// addNoise gives a release an application that is the same in both revisions, apart from its start.
func (r *release) addNoise() {
	background, slow := pick(r, 0, 0.001, 0.01, 0.05, 0.2), pick(r, 0, 0, 0.01, 0.1)
	slowStart := pick(r, 0, r.within(12*time.Second))
	outage, outageHangs := pick(r, never, r.within(Duration)), r.IntN(2) == 0
	outageEnd, outagePath := outage+r.within(Duration), pick(r, "/", "/order")
	if r.IntN(2) == 0 { // a scanner
		r.extra = func() string { return "/scan" + pick(r, r.word(), r.word()+r.word(), "/crash") }
	}
	r.lostAt = pick(r, never, r.within(Duration))
	r.blindAt = r.within(Duration - 3*time.Second)
	r.blindUntil = r.blindAt + pick(r, 0, 2*time.Second)
	r.respond = func(isNew bool, path string, now time.Duration) (int, time.Duration) {
		down := now >= outage && now < outageEnd && strings.HasPrefix(path, outagePath)
		switch {
		case isNew && now < slowStart:
			return 200, slowStart - now
		case strings.HasPrefix(path, "/scan"):
			if path == "/scan/crash" || path[len(path)-2] < 'f' {
				return 500, 0
			}
			return 404, 0
		case down && outageHangs:
			return 200, outageEnd - now
		case down, r.Float64() < background:
			return 500, 0
		case r.Float64() < slow:
			return 200, 3 * time.Second
		}
		return 200, 0
	}
}

// A pod that refuses connections gets no requests here; TestComparisonWaitsForAPodThatRefuses in the proxy has that.
//
//gate:slow
func TestHealthyReleasesAreNotRolledBack(t *testing.T) {
	for seed := range *releases {
		r := newRelease(seed)
		r.addNoise()
		if out := r.run(); out.Proof != nil {
			t.Errorf("seed %d, after %v: %s", seed, out.at, out.Proof.Describe(2, 1))
		} else if out.at > Duration {
			t.Errorf("seed %d has passed after %v", seed, out.at)
		}
	}
}

func TestBadReleasesAreRolledBack(t *testing.T) {
	for name, c := range map[string]struct {
		path       string
		takes      time.Duration
		wantStatus int
	}{
		"all fail": {"/", 0, 500}, "a tenth fails": {"/order", 0, 500}, "all hang": {"/", never, 0}, "a tenth hangs": {"/order", never, 0},
	} {
		t.Run(name, func(t *testing.T) {
			total, missed, mostErrors, longest := *releases/5, uint64(0), 0, time.Duration(0)
			for seed := range total {
				r := newRelease(seed)
				r.respond = func(isNew bool, path string, _ time.Duration) (int, time.Duration) {
					if isNew && strings.HasPrefix(path, c.path) {
						return 500, c.takes
					}
					return 200, 0
				}
				out := r.run()
				if out.Proof == nil {
					missed++
					continue
				}
				if out.Proof.Status != c.wantStatus || !strings.HasPrefix(out.Proof.Request, "GET "+c.path) || out.Proof.Old.Failures != 0 {
					t.Errorf("seed %d: %s", seed, out.Proof.Describe(2, 1))
				}
				mostErrors, longest = max(mostErrors, out.errors), max(longest, out.at-out.firstError)
			}
			t.Logf("%d of %d missed; at most %d errors, and %v from the first one", missed, total, mostErrors, longest)
			// A trial has about 13 requests of a tenth of the traffic. Chance may leave too few.
			if missed > total/50 || (c.path == "/" && missed > 0) {
				t.Errorf("%d of %d have passed", missed, total)
			}
			if name == "all fail" && (mostErrors > 18 || longest > 4*time.Second) {
				t.Errorf("up to %d errors in %v leave no time to end the pod", mostErrors, longest)
			}
		})
	}
}

func TestScannerDoesNotHideABadPath(t *testing.T) {
	for seed := range uint64(20) {
		r := newRelease(seed)
		r.extra = func() string { return "/scan" + r.word() }
		r.respond = func(isNew bool, path string, _ time.Duration) (int, time.Duration) {
			if strings.HasPrefix(path, "/scan") || (isNew && path == "/order") {
				return 500, 0
			}
			return 200, 0
		}
		if out := r.run(); out.Proof == nil || out.Proof.Request != "GET /order" {
			t.Errorf("seed %d: %+v", seed, out)
		}
	}
}

func TestErrorInThePlaceOfARejectionProvesNothing(t *testing.T) {
	r := newRelease(1)
	r.extra = func() string { return "/new-feature" }
	r.respond = func(isNew bool, path string, _ time.Duration) (int, time.Duration) {
		switch {
		case path != "/new-feature":
			return 200, 0
		case isNew:
			return 500, 0
		}
		return 404, 0
	}
	if out := r.run(); out.Proof != nil {
		t.Error(out.Proof.Describe(2, 1))
	}
}

func TestHangsBesidePromptResponses(t *testing.T) {
	for name, c := range map[string]struct {
		oldStatus, prompt int
		late, proven      bool
	}{
		"a login check":     {200, 302, false, true},
		"a scanner":         {302, 400, false, true},
		"a new long poll":   {404, 400, false, false},
		"one success":       {200, 200, false, false},
		"it is merely slow": {302, 302, true, false},
	} {
		var tally Tally
		request := NewRequest("route", "POST /order", false)
		for range 16 {
			tally.Hung(request, true, Duration)
			tally.Responded(request, false, false, c.oldStatus, Duration)
			tally.Responded(request, false, false, c.oldStatus, Duration)
		}
		tally.Responded(request, true, c.late, c.prompt, Duration)
		if v := Judge(tally.Counts(), Duration); (v.Proof != nil) != c.proven {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

func TestInvalidRowsAreDropped(t *testing.T) {
	r := Report{Counts: Counts{Rows: []Row{
		{Key: Key{Route: "valid"}}, {Key: Key{Route: strings.Repeat("x", 1000)}}, {Last: Failure{Request: "\x1b[2J"}}, {New: Side{Failures: -1}},
	}}}
	if r.DropInvalid(); len(r.Counts.Rows) != 1 || r.Counts.Rows[0].Route != "valid" {
		t.Errorf("%+v", r.Counts.Rows)
	}
}

func TestTrialEndsEarlyOnClearEvidence(t *testing.T) {
	r := newRelease(1)
	r.respond = func(isNew bool, _ string, _ time.Duration) (int, time.Duration) {
		if isNew {
			return 200, 0
		}
		return 500, 0
	}
	if out := r.run(); out.Passed != "only the old pods fail" || out.at > 5*time.Second {
		t.Errorf("a repair: %+v", out)
	}
	busy := Counts{Requests: 1e6}
	if Judge(busy, clearTime).Passed == "" || Judge(busy, clearTime-1).Passed != "" {
		t.Error("a busy site does not pass exactly after clearTime")
	}
	busy.Rows = []Row{{New: Side{Requests: 2, Failures: 2}, Old: Side{Requests: 5}}}
	if v := Judge(busy, clearTime); v != (Verdict{}) {
		t.Errorf("with a suspicion: %+v", v)
	}
}

func TestRowsAreBounded(t *testing.T) {
	var tally Tally
	r := newRelease(1)
	for range 2000 {
		request := NewRequest("route", "GET "+r.word()+r.word(), false)
		tally.Responded(request, true, false, 500, 0)
		tally.Responded(request, true, false, 500, 0)
	}
	rows := tally.Counts().Rows
	if len(rows) > maxRows {
		t.Errorf("%d rows", len(rows))
	}
}

// The first is Fisher's tea tasting. The others are sums of binomial coefficients.
func TestFisher(t *testing.T) {
	for table, want := range map[[4]int]float64{
		{4, 4, 0, 4}: 1. / 70, {3, 4, 1, 4}: 17. / 70, {7, 7, 0, 21}: 1. / 1184040, {1, 4, 3, 4}: 1, {5, 4, 0, 4}: 1, {0, 0, 0, 0}: 1,
	} {
		if got := fisher(table[0], table[1], table[2], table[3]); math.Abs(got/want-1) > 1e-9 {
			t.Errorf("%v gives %g, want %g", table, got, want)
		}
	}
}
