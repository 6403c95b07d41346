package proxy

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// compared is a site with one old pod and one new one, which does not listen yet.
type compared struct {
	*site
	newPod netip.AddrPort
	watch  trial.Watch
}

func newCompared(t *testing.T, annotations ...string) *compared {
	c := &compared{site: newSite(t)}
	old := c.endpoints["web"][0]
	c.newPod = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), old.Port())
	c.endpoints["web"] = append(c.endpoints["web"], c.newPod)
	c.ingress("web", "/", "web", annotations...)
	c.watch = trial.Watch{ID: "uid", Revision: 2, Namespace: "a", Services: []string{"web"},
		New: []netip.Addr{c.newPod.Addr()}, Old: []netip.Addr{old.Addr()}, Share: trial.MaxShare, OnTrial: true}
	return c
}

func (c *compared) listen(handler http.HandlerFunc) *http.Server {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go server.Serve(must(net.Listen("tcp", c.newPod.String())))
	c.t.Cleanup(func() { server.Close() })
	c.await("the new pod accepts", func(r *trial.Report) bool { return len(r.Accepting) == 1 })
	return server
}

func (c *compared) report() *trial.Report { return c.server.watch(new(c.watch)) }

func (c *compared) await(what string, done func(*trial.Report) bool) {
	c.t.Helper()
	testenv.Until(c.t, what, func() bool { return done(c.report()) })
}

func failing(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }

func proofOf(r *trial.Report) *trial.Proof { return trial.Judge(r.Counts, 0).Proof }

func TestComparisonWaitsForAPodThatRefuses(t *testing.T) {
	c := newCompared(t)
	if got := c.count(20, "POST /"); got["web"] != 20 {
		t.Errorf("responses: %v", got)
	}
	c.report()
	c.count(20, "GET /")
	if r := c.report(); !r.Routed || len(r.Refusing) != 1 || r.Serving != 0 || len(r.Counts.Rows) > 0 {
		t.Errorf("before it listens: %+v", r)
	}
	c.listen(echo("new"))
	if got := c.count(400, "GET /"); got["new"] < 80 || got["new"] > 190 || c.report().Counts.Requests != got["new"] {
		t.Errorf("responses: %v; report: %+v", got, c.report())
	}
	c.watch.Services = []string{"other"}
	if c.report().Routed {
		t.Error("the route of another Service counts")
	}
}

func TestComparisonProvesErrorsAndLimitsThem(t *testing.T) {
	c := newCompared(t)
	c.listen(failing)
	start, errors := time.Now(), 0
	for range 400 {
		if c.visit("GET /order/4711") == "500" {
			errors++
		}
	}
	proof := proofOf(c.report())
	if proof == nil || proof.Request != "GET /order/*" || proof.Status != 500 || proof.New.Failures != errors {
		t.Fatalf("%d errors, and the proof %+v", errors, proof)
	}
	if samples := int(4 * time.Since(start).Seconds()); errors > 40+samples {
		t.Errorf("%d of 400 visitors have got errors", errors)
	}
	c.watch.Revision++
	if r := c.report(); len(r.Counts.Rows) > 0 {
		t.Errorf("the next revision begins with %+v", r.Counts)
	}
}

func TestVisitorCannotChooseWhatIsCompared(t *testing.T) {
	c := newCompared(t, "affinity=cookie", "session-cookie-name=pod")
	arrived := make(chan struct{}, 1)
	c.listen(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/wait" {
			failing(w, r)
			return
		}
		arrived <- struct{}{}
		<-r.Context().Done()
	})
	cookie := "pod=" + endpointID("a/web:80", c.newPod)
	for range 50 {
		c.expect("GET /\nCookie: "+cookie, "500")
		c.visit("GET /\n" + routetable.HeaderProbe + ": x")
	}
	if r := c.report(); len(r.Counts.Rows) > 0 || r.Counts.Requests > 0 {
		t.Errorf("sessions and probes have counted: %+v", r.Counts)
	}
	for range 50 { // clients that leave as soon as the new pod has their request
		ctx, cancel := context.WithCancel(t.Context())
		request := must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.address+"/wait", nil))
		request.Host = "shop.test"
		var client sync.WaitGroup
		client.Go(func() {
			summary(c.client.Do(request))
			cancel()
		})
		select {
		case <-arrived:
		case <-ctx.Done():
		}
		cancel()
		client.Wait()
	}
	for _, row := range c.report().Counts.Rows {
		if !row.Hang { // a busy machine may have made a client wait
			t.Errorf("aborts have counted: %+v", row)
		}
	}
}

func TestProbesAskBothRevisions(t *testing.T) {
	c := newCompared(t)
	c.listen(failing)
	c.watch.Checks = []routetable.Check{{Route: "Ingress/a/web", URL: "http://shop.test" + strings.TrimPrefix(c.address, "127.0.0.1") + "/"}}
	c.await("a proof", func(r *trial.Report) bool { return proofOf(r) != nil && proofOf(r).Probe })
	if rules := c.server.traffic(time.Now()).Rules; len(rules) > 0 {
		t.Errorf("the probes count as the site's traffic: %+v", rules)
	}
}

func TestPodThatStopsListeningIsRefusing(t *testing.T) {
	c := newCompared(t)
	c.listen(echo("new")).Close()
	c.await("a refusal", func(r *trial.Report) bool { return len(r.Refusing) == 1 && r.Serving == 0 })
}

func TestLateResponseCountsWithoutItsClient(t *testing.T) {
	c := newCompared(t)
	c.watch.Share = 1
	respond := make(chan struct{})
	c.listen(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-respond:
		case <-r.Context().Done():
		}
	})
	client := c.dial("GET /export HTTP/1.1\r\nHost: shop.test\r\n\r\n")
	c.await("a hang", func(r *trial.Report) bool { return len(r.Counts.Rows) > 0 })
	client.Close()
	c.report() // the proxy notices that meanwhile
	close(respond)
	c.await("the response", func(r *trial.Report) bool { return r.Counts.Rows[0].New == trial.Side{Requests: 2, Failures: 1} })
}

func TestFailedCallsOfGRPCCount(t *testing.T) {
	c := newCompared(t)
	c.listen(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Grpc-Status", "13") })
	for range 200 {
		c.visit("POST /shop.Orders/Create")
	}
	if r := c.report(); proofOf(r) == nil {
		t.Errorf("no proof in %+v", r.Counts)
	}
}

func TestComparisonCountsHangs(t *testing.T) {
	c := newCompared(t)
	c.watch.Share = 1
	c.listen(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	c.dial("GET /order HTTP/1.1\r\nHost: shop.test\r\n\r\n")
	c.await("a hang", func(r *trial.Report) bool {
		return len(r.Counts.Rows) == 2 && r.Counts.Rows[0].Hang && r.Counts.Rows[0].New == trial.Side{Requests: 1, Failures: 1}
	})
}
