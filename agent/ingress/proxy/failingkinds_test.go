package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

func TestASuccessEndsOnlyItsOwnKind(t *testing.T) {
	type burst struct {
		times  int
		path   string // "#" is another word each time, and "probe" is the probe of "/"
		status int
	}
	broken, probes := burst{60, "/order", 500}, burst{5000, "probe", 200}
	var pages []burst
	for _, page := range "abcdefgh" {
		pages = append(pages, burst{10, "/" + string(page), 500})
	}
	for name, c := range map[string]struct {
		story []burst
		want  string
	}{
		"visitors pause":          {[]burst{broken, probes}, "60/60 GET /order, 0 recoveries"},
		"they see another page":   {[]burst{broken, {5000, "/", 200}}, "60/60 GET /order, 0 recoveries"},
		"and return":              {[]burst{broken, probes, {5000, "/", 200}, {1, "/order", 500}}, "61/161 GET /order, 0 recoveries"},
		"one lucky request":       {[]burst{broken, {1, "/order", 200}, probes}, "60/60 GET /order, 1 recoveries"},
		"it is repaired":          {[]burst{broken, probes, {2, "/order", 200}, {10, "probe", 200}}, ""},
		"one of two is repaired":  {[]burst{broken, {40, "/pay", 500}, {50, "/order", 200}}, "100/100 GET /pay, 0 recoveries"},
		"all pages had failed":    {[]burst{{6, "/export", 500}, broken, {20, "/order", 200}}, ""},
		"a scanner":               {[]burst{{60, "/#", 500}, {20, "probe", 200}}, ""},
		"a scanner of odd paths":  {[]burst{{60, "/.#.php", 500}, {20, "probe", 200}}, ""},
		"many pages":              {append(pages, probes), "80/80 GET /a, 0 recoveries"},
		"a scanner hides nothing": {[]burst{{60, "/#", 500}, broken, {60, "/#", 500}, probes}, "180/180 GET /order, 0 recoveries"},
		"refused connections":     {[]burst{{60, "/order", 502}, {20, "probe", 200}}, ""},
	} {
		now := time.Now()
		counts, e := newTraffic(now), &endpoint{}
		for _, b := range c.story {
			for i := range b.times {
				now = now.Add(time.Second)
				word := string([]byte{'a' + byte(i%26), 'a' + byte(i/26%26)})
				o := outcome{status: b.status, endpoint: e, method: http.MethodGet, path: strings.Replace(b.path, "#", word, 1)}
				if b.status != http.StatusBadGateway {
					o.responder = routetable.ByBackend
				}
				if b.path == "probe" {
					o.probe, o.path = true, "/"
				}
				counts.add(o, now)
			}
		}
		read, _ := counts.read(now)
		got := ""
		for _, f := range read.Failures {
			got += fmt.Sprintf("%d/%d %s, %d recoveries", f.Errors, f.Requests, f.Request, read.Recoveries)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFailureNamesItsRequest(t *testing.T) {
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	for i := range 10 {
		want(t, f.send("POST", fmt.Sprint("/orders/", i, "?token=secret"), nil), "500")
		want(t, f.send("GET", fmt.Sprint("/orders/", i), nil), "200")
	}
	failure := f.server.traffic(time.Now()).Rules[0].Failures[0]
	want(t, fmt.Sprint(failure.Errors, "/", failure.Requests, " ", failure.Request, "."), "10/19 POST /orders/*.")
}
