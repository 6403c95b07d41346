package findings

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

const (
	// recentTraffic is how long a visitor's request is evidence.
	recentTraffic = time.Minute
	// settleTime is how long counts must be newer than a probe's recovery, to show that visitors have recovered too.
	settleTime = 2 * time.Second
	// countsWait is how long such counts are awaited. A proxy that has left with its machine sends none.
	countsWait = 2 * countsPeriod
	// maxRequest limits what a proxy may say about a kind of request, in bytes.
	maxRequest = 100
)

// errorCount adds up the series of errors of one path.
type errorCount struct{ routetable.Failure }

func (c *errorCount) add(f routetable.Failure) {
	if c.Errors == 0 || f.Age < c.Age {
		c.Status, c.Age = f.Status, f.Age
	}
	if f.Onset.Began >= c.Onset.Began && f.Onset != (routetable.Onset{}) {
		c.Onset = f.Onset
	}
	c.Request = cmp.Or(c.Request, f.Request)
	c.Requests += f.Requests
	c.Errors += f.Errors
	c.Periods = max(c.Periods, f.Periods)
}

func (c errorCount) percent() int { return 100 * c.Errors / max(c.Requests, 1) }

// total reports whether nearly every request fails.
func (c errorCount) total() bool { return c.percent() >= 90 }

// alarming is false for the few errors of a scanner, and for the short burst of a failover.
func (c errorCount) alarming() bool {
	lasting := c.Periods >= 4
	frequent := c.Errors >= 20 && c.percent() >= 20
	many := c.Errors >= 100 && c.percent() >= 5
	quietPath := c.Periods >= 10
	unrecoveredBurst := c.Errors >= 50 && c.Age >= 15*time.Second
	return (lasting && (frequent || many)) || (c.total() && (quietPath || unrecoveredBurst))
}

// failingPath is a path of a site whose visitors get errors.
type failingPath struct {
	path string // as the user wrote it
	errorCount
	endpoints []string
	// doubted endpoints have too few errors to count, but hardly a success.
	doubted []string
	aftermath
}

// currentErrors returns the series by path and endpoint, without those that newer evidence has overtaken.
func currentErrors(samples []RuleSample, probe Probe) map[string]map[string]errorCount {
	served := map[string]time.Duration{}  // how long ago a node has served the path, that has no errors
	visited := map[string]time.Duration{} // the same for a visitor, without probes
	for _, r := range samples {
		if len(r.Failures) > 0 {
			continue
		}
		if idle, known := served[r.Path]; !known || r.Idle < idle {
			served[r.Path] = r.Idle
		}
		if age, known := visited[r.Path]; r.Visited > 0 && (!known || r.Visited < age) {
			visited[r.Path] = r.Visited
		}
	}
	paths := map[string]map[string]errorCount{}
	for _, r := range samples {
		idle, known := served[r.Path]
		hasMoved := known && r.Idle > idle+recentTraffic
		isSettled := probe.GoodFor >= min(r.Age, countsWait)+settleTime
		for _, f := range r.Failures {
			visit, isVisited := visited[r.Path]
			if hasMoved && (f.Request == "" || (isVisited && f.Age > visit+recentTraffic)) {
				continue // the visitors have moved to that node
			}
			if isSettled && r.Age+f.Age > probe.GoodFor {
				continue // the whole site was down, and is back
			}
			if paths[r.Path] == nil {
				paths[r.Path] = map[string]errorCount{}
			}
			if f.Onset != (routetable.Onset{}) {
				f.Onset.Began += r.Age
				f.Onset.Worked += r.Age
			}
			if probe.GoodFor > 0 && f.Onset.Began > probe.GoodFor+countsPeriod {
				f.Onset = routetable.Onset{} // it is that of an earlier outage, whose end this proxy has not seen
			}
			count := paths[r.Path][f.Endpoint]
			count.add(f)
			paths[r.Path][f.Endpoint] = count
		}
	}
	return paths
}

func failingPaths(v *view, s *site) (failing []failingPath) {
	samples := v.Traffic[s.RouteHost()].Samples
	for path, endpoints := range currentErrors(samples, v.Probes[s.URL]) {
		if s.explains(endpoints[""].Status) {
			delete(endpoints, "")
		}
		worst := 0
		for _, count := range endpoints {
			worst = max(worst, count.Errors)
		}
		p := failingPath{path: cmp.Or(s.paths[path], path, "/")}
		for _, endpoint := range slices.Sorted(maps.Keys(endpoints)) {
			if count := endpoints[endpoint]; 5*count.Errors >= worst { // the others have only stray errors
				p.add(count.Failure)
				p.endpoints = append(p.endpoints, endpoint)
			} else if count.total() {
				p.doubted = append(p.doubted, endpoint)
			}
		}
		if !p.alarming() {
			continue
		}
		if p.aftermath = aftermathOf(samples, path); !p.total() || !p.recovered() {
			failing = append(failing, p)
		}
	}
	slices.SortFunc(failing, func(a, b failingPath) int { return cmp.Or(cmp.Compare(a.path, b.path), a.Errors-b.Errors) })
	return failing
}

// suspects are the pods behind the errors of a path.
type suspects struct {
	pods []string
	// othersWork says that their Service has a pod that has been ready for errorLife, without these errors. Only then
	// does the remedy advise to replace a failing pod.
	othersWork bool
	// downKey is set if all are on nodes that are down.
	downKey string
}

func addressesOf(endpoints []string) map[string]bool {
	addresses := map[string]bool{}
	for _, endpoint := range endpoints {
		if address, err := netip.ParseAddrPort(endpoint); err == nil { // "" is the proxy itself
			addresses[address.Addr().String()] = true
		}
	}
	return addresses
}

// suspectsOf names only pods of the site's own namespace.
func suspectsOf(v *view, s *site, p failingPath) (found suspects) {
	failing, doubted := addressesOf(p.endpoints), addressesOf(p.doubted)
	// works is false for a pod that may only have had no request yet.
	works := func(e *discoveryv1.Endpoint) bool {
		if !ptr.Deref(e.Conditions.Ready, true) || (len(e.Addresses) > 0 && doubted[e.Addresses[0]]) {
			return false
		}
		if e.TargetRef == nil {
			return true
		}
		pod := v.pod(s.Namespace, e.TargetRef.Name)
		return pod == nil || v.since(readyChange(pod)) >= errorLife
	}
	var hit []*discoveryv1.Endpoint
	for _, slice := range v.EndpointSlices {
		if slice.Namespace != s.Namespace {
			continue
		}
		before, others := len(hit), false
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			if len(e.Addresses) > 0 && failing[e.Addresses[0]] && e.TargetRef != nil {
				hit = append(hit, e)
			} else if works(e) {
				others = true
			}
		}
		if others && len(hit) > before && slices.Contains(s.Services, slice.Labels[discoveryv1.LabelServiceName]) {
			found.othersWork = true
		}
	}
	for _, e := range hit {
		if v.pod(s.Namespace, e.TargetRef.Name) != nil { // a tenant's slice may have any text, and this goes into commands
			found.pods = append(found.pods, e.TargetRef.Name)
		}
	}
	slices.Sort(found.pods)
	found.pods = slices.Compact(found.pods)
	found.downKey = v.allDown(hit)
	return found
}

func (p failingPath) describe(s *site, by suspects) string {
	text := fmt.Sprintf("%d of the last %d requests to %s%s", p.Errors, p.Requests+p.recoveries, s.Host, p.path)
	switch len(by.pods) {
	case 0:
	case 1:
		text += " that went to the pod " + by.pods[0]
	default:
		text += " that went to the pods " + some(by.pods)
	}
	text += " have failed with " + statusText(p.Status)
	if p.errorAge >= recentTraffic {
		text += ", the last one " + duration.HumanDuration(p.errorAge) + " ago"
	}
	return text
}

// judgeTraffic reports the errors that the proxies have counted. A failed probe says more, unless some pods work.
func judgeTraffic(v *view, out *results, s *site, probeFails bool) (reported bool) {
	failing := failingPaths(v, s)
	if len(failing) == 0 {
		return false
	}
	first := suspectsOf(v, s, failing[0])
	if probeFails && !first.othersWork {
		return false
	}
	clauses := []string{failing[0].describe(s, first)}
	for _, p := range failing[1:] {
		clauses = append(clauses, "so have requests to "+p.path)
	}
	f := failSite(out, s, Failed, few(clauses), trafficRemedy(v, s, failing[0], first))
	f.clue = siteErrors{site: s, by: first}
	f.onset = new(v.dated(failing[0].Onset, v.Probes[s.URL].GoodFor))
	s.failsPartly(f)
	if !slices.ContainsFunc(failing, failingPath.failsNow) {
		s.pastErrors = f.Key
	}
	var paths []string
	for _, p := range failing {
		paths = append(paths, p.path)
	}
	f.Occurrence = strings.Join(paths, " ")
	return true
}

// onsetOfOutage takes the first error that the prober or a proxy has seen since the prober's last success. The
// proxies count the probes too, and a new leader has only their counts.
func onsetOfOutage(v *view, s *site) workload.Onset {
	p := v.Probes[s.URL]
	first, worked := p.Onset, cmp.Or(p.Onset.Worked, v.Successes[s.URL])
	for _, r := range v.Traffic[s.RouteHost()].Samples {
		for _, f := range r.Failures {
			o := routetable.Onset{Began: r.Age + f.Onset.Began, Worked: r.Age + f.Onset.Worked}
			overtaken := worked > 0 && o.Began > worked
			earlier := cmp.Or(cmp.Compare(o.Began, first.Began), cmp.Compare(first.Worked, o.Worked)) > 0
			if f.Onset != (routetable.Onset{}) && f.Age < errorLife && earlier && !overtaken {
				first = o
			}
		}
	}
	return v.dated(first, worked)
}

// dated turns ages into times. worked is the age of a success of the prober before the errors, or 0.
func (v *view) dated(o routetable.Onset, worked time.Duration) (dated workload.Onset) {
	now := v.clusterTime()
	if o != (routetable.Onset{}) {
		dated = workload.Onset{Began: now.Add(-o.Began), Worked: now.Add(-o.Worked)}
	}
	if worked > o.Began {
		dated.Worked = later(dated.Worked, now.Add(-worked))
	}
	return dated
}

func trafficRemedy(v *view, s *site, p failingPath, by suspects) string {
	if len(by.pods) == 0 {
		return "check the Service and the port that this path names, and the events: " + s.describeCommand()
	}
	pod := by.pods[0] + " -n " + s.Namespace
	object := v.pod(s.Namespace, by.pods[0])
	replaceable := metav1.GetControllerOf(object) != nil && resource.OwnTies(object).Keep == ""
	switch {
	case by.othersWork && replaceable:
		return "its other pods work, so replace the pod with `sheepctl delete pod " + pod + "`"
	case p.Status == 502:
		return "check that the pods listen on the targetPort of their Service"
	}
	ending := "Successful requests to that path end this finding"
	if p.Request != "" {
		ending = "Successful requests like " + input.ShortLine(p.Request, maxRequest) + " end this finding"
	}
	return "repair the application or what it needs. " + ending
}

// servesVisitors reports whether a backend has responded lately, and none has errors.
func servesVisitors(v *view, s *site) bool {
	samples := v.Traffic[s.RouteHost()].Samples
	recent := func(r RuleSample) bool { return r.Requests > 0 && r.Age+r.Idle < recentTraffic }
	hasErrors := func(r RuleSample) bool { return len(r.Failures) > 0 }
	return slices.ContainsFunc(samples, recent) && !slices.ContainsFunc(samples, hasErrors)
}

// lastVisitorFailed reports whether the latest request that any proxy has seen ended with an error.
func lastVisitorFailed(v *view, s *site) bool {
	samples := v.Traffic[s.RouteHost()].Samples
	if len(samples) == 0 {
		return false
	}
	latest := slices.MinFunc(samples, func(a, b RuleSample) int { return cmp.Compare(a.Age+a.Idle, b.Age+b.Idle) })
	return slices.ContainsFunc(latest.Failures, func(f routetable.Failure) bool { return f.Age <= latest.Idle })
}
