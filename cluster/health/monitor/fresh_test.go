package monitor

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

// respond returns a connection that responds to one request with a body.
func respond(body string) net.Conn {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		if _, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
			fmt.Fprintf(server, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		}
	}()
	return client
}

func TestAFreshReportKeepsNoSuccessOfASiteThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const url = "http://shop.test/"
		f := newFixture(t)
		f.aim([]findings.Site{{URL: url, Addresses: []string{"10.0.0.1"}}}, &findings.State{Nodes: []*corev1.Node{readyNode("w1", "10.0.0.1")}})
		f.cfg.Dial = func(context.Context, string, string) (net.Conn, error) { return respond(""), nil }
		f.probeSites(t.Context(), true)
		time.Sleep(reuse)
		f.cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
			client, _ := net.Pipe()
			return client, nil
		}
		f.probeSites(t.Context(), true)
		if p := f.sites[url].evidence(); !p.Unconfirmed || p.Failed() {
			t.Errorf("after one request: %+v", p)
		}
		f.probeSites(t.Context(), true)
		if p := f.sites[url].evidence(); !p.Failed() || p.Onset.Worked <= p.Onset.Began || p.Onset.Began == 0 {
			t.Errorf("after two: %+v", p)
		}
	})
}

func TestASiteWithoutEndpointsKeepsItsLastSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		site := findings.Site{URL: "http://shop.test/", Addresses: []string{"10.0.0.1"}}
		s := &findings.State{Nodes: []*corev1.Node{readyNode("w1", "10.0.0.1")}}
		f.aim([]findings.Site{site}, s)
		f.cfg.Dial = func(context.Context, string, string) (net.Conn, error) { return respond(""), nil }
		f.probeSites(t.Context(), true)
		time.Sleep(time.Minute)
		site.NoEndpoints = true
		f.aim([]findings.Site{site}, s)
		f.readProbes(s)
		if len(s.Probes) > 0 || s.Successes[site.URL] != time.Minute {
			t.Errorf("got the probes %+v and the successes %v", s.Probes, s.Successes)
		}
	})
}

func TestAFreshReportReadsTheProxies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, asked := newFixture(t), make(chan string, 2)
		f.cfg.DialNode = func(_ context.Context, node string) (net.Conn, error) {
			asked <- node
			return respond("{}"), nil
		}
		f.Monitor.heard = findings.AllSources // it has led for a while
		f.traffic.keep(nil, []string{"w1"})
		f.readTraffic(t.Context())
		if _, err := f.Fresh(t.Context()); err != nil || len(asked) != 2 {
			t.Errorf("the proxy was read %d time(s), want 2; error %v", len(asked), err)
		}
	})
}

// The background probes still wait, so that the restart of an agent fails none.
func TestOnlyAFreshReportSkipsAnAbsentAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type hurried struct{}
		f := newFixture(t)
		f.cfg.UnlessAbsent = func(ctx context.Context) context.Context { return context.WithValue(ctx, hurried{}, true) }
		hasAgent := true
		f.cfg.DialNode = func(ctx context.Context, _ string) (net.Conn, error) {
			if hasAgent {
				return respond("{}"), nil
			}
			if ctx.Value(hurried{}) == nil {
				<-ctx.Done()
			}
			return nil, net.ErrClosed
		}
		f.Monitor.heard = findings.AllSources
		f.traffic.keep(nil, []string{"w1"})
		f.readTraffic(t.Context())
		hasAgent = false
		began := time.Now()
		if f.refreshTraffic(t.Context()); time.Since(began) == 0 {
			t.Error("another probe has not waited for the agent")
		}
		began = time.Now()
		if _, err := f.Fresh(t.Context()); err != nil || time.Since(began) > 0 {
			t.Errorf("a fresh report has taken %v; error %v", time.Since(began), err)
		}
	})
}
