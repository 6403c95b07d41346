package proxy

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/ingress/proxy/internal/requestkind"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// The proxy keeps the series of errors, and the leader judges them. So a new leader knows them at once.
const (
	failurePeriod = 5 * time.Second
	// A series ends once the successes in a row would have had expectedErrors errors at its rate, and
	// no error has come for recoveryTime.
	expectedErrors = 5
	recoveryTime   = 10 * time.Second
	// It also ends if less than one request in rareErrors fails, or after failureMemory without an error.
	rareErrors    = 50
	failureMemory = time.Hour
	// No finding is about fewer errors than one request in sparseErrors.
	sparseErrors = 20
	// One with manyErrors may be a finding, which must outlast a night without visitors.
	manyErrors    = 10
	findingMemory = 24 * time.Hour
	// maxTrafficBytes keeps the counts within what a server accepts.
	maxTrafficBytes = 900 << 10
	// entryBytes is the JSON around the texts of a rule. The others are those of a failure, and of a screening.
	entryBytes, failureBytes, screeningBytes = 225, 340, 170
	// maxSeries is where the counts are halved, so that the rate follows the recent requests.
	maxSeries = 4096
	// A client that gives up after hangTime has met an error, if the rule or the endpoint has had no
	// success for pollTime. Otherwise the client may have ended a long poll.
	hangTime = 2 * time.Second
	pollTime = time.Minute
)

var processStart = time.Now()

// traffic counts the requests of one routetable.RuleKey. It outlives tables, and is safe for concurrent use.
type traffic struct {
	mu                       sync.Mutex // guards what follows
	requests, errors         uint64
	waited                   time.Duration
	lastRequest, lastSuccess time.Time
	lastVisit                time.Time // a success that was no probe
	recoveries               int       // as in routetable.RuleTraffic
	// since is when the count began, and failingSince when the pods gave their first error after lastSuccess.
	since, failingSince time.Time
	// series has the errors without an endpoint under nil.
	series map[*endpoint]*series
	// kinds is empty while there is no series.
	kinds     requestkind.Failures
	screening screening
}

func newTraffic(now time.Time) *traffic {
	return &traffic{since: now, series: map[*endpoint]*series{}}
}

// series is a routetable.Failure in the making.
type series struct {
	routetable.Failure
	// successes are those since the last error. others are those of visitors that were no evidence of a recovery.
	successes, others int
	// ofApplication says that the last error came from the application, and not from a refused connection.
	ofApplication          bool
	lastError, periodStart time.Time
	began, worked          time.Time // as in routetable.Onset
}

// outcome is what became of one request.
type outcome struct {
	status    int
	responder routetable.Responder
	endpoint  *endpoint // the last one that was tried, or nil
	method    string
	path      string
	waited    time.Duration
	probe     bool
	check     bool // it has skipped the guards, which may be what fails
}

func (t *traffic) add(o outcome, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	gaveUp := o.status == statusClientGone && o.endpoint != nil && o.waited >= hangTime
	if gaveUp && (now.Sub(t.lastSuccess) >= pollTime || !o.endpoint.succeededLately(now)) {
		o.status = http.StatusGatewayTimeout
	}
	failed := routetable.IsError(o.status) && o.responder != routetable.ByGuard
	if !o.probe {
		t.requests++
		t.waited += o.waited
		if failed {
			t.errors++
		}
	}
	switch {
	case failed:
		t.lastRequest, t.recoveries = now, 0
		t.addErrorLocked(o, now)
	case o.responder == routetable.ByBackend:
		t.lastRequest, t.lastSuccess = now, now
		if !o.probe && !o.check {
			t.lastVisit = now
		}
		t.failingSince = time.Time{}
		o.endpoint.lastSuccess.Store(int64(now.Sub(processStart)))
		if len(t.series) > 0 {
			t.addSuccessLocked(o)
		}
	}
}

func (t *traffic) addSuccessLocked(o outcome) {
	showsRecovery := t.kinds.AddSuccess(o.method, o.path)
	recovers := false
	switch s := t.series[o.endpoint]; {
	case s == nil:
	case showsRecovery || !s.needsOwnKind():
		s.successes++
		recovers = true
	case !o.probe && !o.check:
		// The limit keeps the next error after a long pause from making the whole series rare.
		s.others = min(s.others+1, 2*rareErrors)
	}
	if s := t.series[nil]; s != nil && !o.check {
		s.successes++
		recovers = true
	}
	if recovers && showsRecovery {
		t.recoveries++
	}
}

func (e *endpoint) succeededLately(now time.Time) bool {
	last := time.Duration(e.lastSuccess.Load())
	return last != 0 && now.Sub(processStart)-last < pollTime
}

func (t *traffic) addErrorLocked(o outcome, now time.Time) {
	// Pods that are being replaced refuse connections, which says nothing about the application.
	ofApplication := o.responder == routetable.ByBackend || o.status == http.StatusGatewayTimeout
	if ofApplication && t.failingSince.IsZero() {
		t.failingSince = now
	}
	s := t.series[o.endpoint]
	if s == nil || s.ended(now) {
		t.pruneLocked(now)
		s = &series{}
		t.series[o.endpoint] = s
	}
	if ofApplication {
		t.kinds.AddError(o.method, o.path)
	}
	// An endpoint that mostly failed, and has worked for some seconds since, has a new outage.
	if s.Errors == 0 || (s.successes > 0 && 2*s.Errors > s.Requests && now.Sub(s.lastError) >= failurePeriod) {
		s.began, s.worked = cmp.Or(t.failingSince, now), cmp.Or(t.lastSuccess, t.since)
	}
	s.Requests += s.successes + s.others + 1
	s.Errors++
	s.Status = o.status
	s.ofApplication = ofApplication
	s.successes, s.others = 0, 0
	s.lastError = now
	if now.Sub(s.periodStart) >= failurePeriod {
		s.Periods++
		s.periodStart = now
	}
	if s.Requests > maxSeries {
		s.Requests = (s.Requests + 1) / 2
		s.Errors = (s.Errors + 1) / 2
	}
}

// needsOwnKind reports whether only requests of the kinds that have failed can end the series. A series that is too
// sparse to be a finding ends with any successes.
func (s *series) needsOwnKind() bool {
	return s.ofApplication && s.Requests <= sparseErrors*s.Errors
}

func (s *series) ended(now time.Time) bool {
	age := now.Sub(s.lastError)
	recovered := s.successes*s.Errors >= expectedErrors*s.Requests && age >= recoveryTime
	rare := s.Requests+s.successes > rareErrors*s.Errors
	forgotten := age >= findingMemory || (age >= failureMemory && s.Errors < manyErrors)
	return recovered || rare || forgotten
}

func (t *traffic) pruneLocked(now time.Time) {
	maps.DeleteFunc(t.series, func(e *endpoint, s *series) bool {
		return s.ended(now) || (e != nil && e.withdrawn.Load())
	})
	if len(t.series) == 0 {
		t.kinds = requestkind.Failures{}
	}
}

// read reports false if the rule has had no request.
func (t *traffic) read(now time.Time) (routetable.RuleTraffic, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pruneLocked(now)
	out := routetable.RuleTraffic{
		Requests: t.requests, Errors: t.errors, Seconds: t.waited.Seconds(),
		Idle: min(now.Sub(t.lastRequest), findingMemory), Screening: t.screening.read(now),
	}
	if !t.lastVisit.IsZero() {
		out.Visited = max(now.Sub(t.lastVisit), 1)
	}
	for e, s := range t.series {
		f := s.Failure
		f.Age = now.Sub(s.lastError)
		f.Onset = routetable.Onset{Began: now.Sub(s.began), Worked: now.Sub(s.worked)}
		if e != nil {
			f.Endpoint = e.address
		}
		if s.needsOwnKind() {
			f.Request = string(t.kinds.Worst())
		}
		out.Failures = append(out.Failures, f)
		out.Recoveries = t.recoveries
	}
	slices.SortFunc(out.Failures, func(a, b routetable.Failure) int { return cmp.Compare(a.Endpoint, b.Endpoint) })
	return out, t.requests > 0 || !t.lastRequest.IsZero()
}

// ruleTraffic is a traffic, with what one table says about its rules.
type ruleTraffic struct {
	*traffic
	backends []*backend
	// unserved: some requests have no endpoint to go to.
	unserved bool
	// sources are the lists of the rules that have an allow list.
	sources routetable.Sources
}

// isServed reports whether new requests have an endpoint to go to. b may be nil.
func (b *backend) isServed() bool { return b != nil && len(b.set.Load().usable) > 0 }

// trafficFor returns the counts for a rule with these backends. A nil backend is an invalid reference.
func (s *compiledSite) trafficFor(key routetable.RuleKey, backends []*backend, previous *compiledSite) *traffic {
	t := s.traffic[key]
	if t.traffic == nil {
		t.traffic = previous.traffic[key].traffic
	}
	if t.traffic == nil {
		t.traffic = newTraffic(time.Now())
	}
	for _, b := range backends {
		if !b.isServed() {
			t.unserved = true
		} else if !slices.Contains(t.backends, b) {
			t.backends = append(t.backends, b)
		}
	}
	s.traffic[key] = t
	return t.traffic
}

// backends returns those that get requests. A fixed response counts as an invalid reference.
func (u *rule) backends() (all []*backend) {
	if u.Response != nil {
		return []*backend{nil}
	}
	for _, t := range u.targets {
		if t.Weight > 0 {
			all = append(all, t.backend)
		}
	}
	if u.canary != nil {
		all = append(all, u.canary.target.backend)
	}
	return all
}

// noteSources must follow trafficFor.
func (s *compiledSite) noteSources(key routetable.RuleKey, access *routetable.Access) {
	if access != nil && len(access.Allow) > 0 {
		t := s.traffic[key]
		t.sources = access.Sources
		s.traffic[key] = t
	}
}

// forgetRepaired ends the series of the rules that the table has given other backends, or an endpoint at last.
// It also ends the refusals of an allow list that has changed.
func (s *compiledSite) forgetRepaired(previous *compiledSite) {
	for key, t := range s.traffic {
		t.screenBy(t.sources)
		if before := previous.traffic[key]; before.unserved != t.unserved || !slices.Equal(before.backends, t.backends) {
			t.mu.Lock()
			clear(t.series)
			t.mu.Unlock()
		}
	}
}

func (s *Server) traffic(now time.Time) *routetable.Traffic {
	out := &routetable.Traffic{Process: processStart.Format(time.RFC3339Nano)}
	for _, site := range s.routes.Load().sites.All() {
		for key, t := range site.traffic {
			if counts, used := t.read(now); used {
				counts.RuleKey = key
				out.Rules = append(out.Rules, counts)
			}
		}
	}
	out.Rules = mostImportant(out.Rules)
	return out
}

// mostImportant keeps the failing and the busiest rules that fit into maxTrafficBytes.
func mostImportant(rules []routetable.RuleTraffic) []routetable.RuleTraffic {
	slices.SortFunc(rules, func(a, b routetable.RuleTraffic) int {
		return cmp.Or(min(len(b.Failures), 1)-min(len(a.Failures), 1), cmp.Compare(b.Requests, a.Requests))
	})
	const longestEscape = len(`\u0000`)
	size := 0
	for i, r := range rules {
		size += len(r.Route) + len(r.Host) + longestEscape*len(r.Path) + entryBytes + failureBytes*len(r.Failures)
		if r.Screening != (routetable.Screening{}) {
			size += screeningBytes
		}
		if size > maxTrafficBytes {
			return rules[:i]
		}
	}
	return rules
}

// count is called with the response's header, because the body may be a stream without an end.
func (x *exchange) count() {
	if x.rule == nil {
		return
	}
	now := time.Now()
	o := outcome{status: x.status, responder: x.responder, waited: now.Sub(x.began), probe: x.probeToken() != ""}
	o.check = x.checkTimeout > 0
	o.method, o.path = x.request.Method, x.path.decoded
	if len(x.tried) > 0 {
		o.endpoint = x.tried[len(x.tried)-1]
	}
	x.rule.traffic.add(o, now)
	if !o.probe && !o.check {
		x.screen(now)
	}
}
