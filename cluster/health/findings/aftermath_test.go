package findings

import (
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

func TestDowntimeEndsWithTheErrors(t *testing.T) {
	const second = time.Second
	sample := func(errors, requests int, age, idle time.Duration, recoveries int) RuleSample {
		f := routetable.Failure{Endpoint: "10.42.0.1:80", Errors: errors, Requests: requests, Periods: 5, Age: age, Status: 500}
		return RuleSample{RuleTraffic: routetable.RuleTraffic{
			RuleKey: routetable.RuleKey{Path: "/api/"}, Idle: idle, Recoveries: recoveries, Failures: []routetable.Failure{f},
		}}
	}
	orders := func(age, idle time.Duration) RuleSample {
		r := sample(52, 52, age, idle, 0)
		r.Failures[0].Request = "POST /order"
		return r
	}
	probed := RuleSample{RuleTraffic: routetable.RuleTraffic{RuleKey: routetable.RuleKey{Path: "/api/"}}}
	visited := probed
	probed.Visited, visited.Visited = time.Hour, second
	for name, c := range map[string]struct {
		samples []RuleSample
		state   Status
		says    string
	}{
		"the errors go on":        {[]RuleSample{sample(52, 52, 0, 0, 0)}, Failed, "52 of the last 52"},
		"another page works":      {[]RuleSample{orders(20*second, 0)}, Failed, "52 of"},
		"probes of another node":  {[]RuleSample{orders(5*time.Minute, 5*time.Minute), probed}, Unknown, "52 of"},
		"the visitors have moved": {[]RuleSample{orders(5*time.Minute, 5*time.Minute), visited}, OK, "it responds"},
		"three successes":         {[]RuleSample{sample(52, 52, second, 0, 3)}, OK, "it responds"},
		"through two proxies":     {[]RuleSample{sample(26, 26, second, 0, 1), sample(26, 26, second, 0, 1)}, OK, "it responds"},
		"one success":             {[]RuleSample{sample(52, 52, 11*second, second, 1)}, Unknown, "52 of the last 53"},
		"an earlier proxy":        {[]RuleSample{sample(52, 52, 11*second, second, 0)}, Unknown, "52 of"},
		"no request for 20 s":     {[]RuleSample{sample(52, 52, 20*second, 20*second, 0)}, Failed, "52 of"},
		"no request for long":     {[]RuleSample{sample(52, 52, 5*time.Minute, 5*time.Minute, 0)}, Unknown, "the last one 5m ago"},
		"half of them fail":       {[]RuleSample{sample(52, 104, second, 0, 3)}, Failed, "52 of the last 107"},
		"another proxy fails":     {[]RuleSample{sample(26, 26, second, 0, 3), sample(26, 26, 0, 0, 0)}, Failed, "52 of"},
		"successes before that":   {[]RuleSample{sample(26, 26, time.Minute, 50*second, 3), sample(26, 26, 6*second, 6*second, 0)}, Failed, "52 of the last 52"},
	} {
		s := shop(t)
		s.Traffic = map[routetable.RouteHost]SiteTraffic{{Route: "Ingress/shop/web", Host: "shop.test"}: {Samples: c.samples}}
		if site := Judge(s).Sites[0]; site.State != c.state || !strings.Contains(site.Summary, c.says) {
			t.Errorf("%s: the site is %s: %s; want %s and %q", name, site.State, site.Summary, c.state, c.says)
		}
	}
}
