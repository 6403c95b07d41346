package drill

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// reject responds to the matching requests with the code. match gets a copy that it may change.
func (s *simulation) reject(code int, match func(*http.Request) bool) {
	s.cfg.Cluster.Config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(req *http.Request) (*http.Response, error) {
			if req = req.Clone(req.Context()); match(req) {
				return &http.Response{StatusCode: code, Body: http.NoBody, Request: req}, nil
			}
			return next.RoundTrip(req)
		})
	})
}

func TestMalformedDryRunIsNoFault(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.reject(0, func(req *http.Request) bool { req.URL.RawQuery = "dryRun=true;duration=1s"; return false })
		s.post("s1", "isolate", "malformed query")
	})
}

func TestNoFaultWithoutAccessToEvidence(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.reject(http.StatusForbidden, func(req *http.Request) bool {
			return req.URL.Path == wire.PathFaults || strings.HasSuffix(req.URL.Path, "/proxy/healthz")
		})
		s.choose(wire.FaultKill)
		s.wantError(s.Context(), "could not be verified")

		pod, err := s.api.Pods("default").Create(s.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"},
			Spec: corev1.PodSpec{NodeName: "w1", Containers: []corev1.Container{{Name: "c", Image: "web"}}}}, metav1.CreateOptions{})
		s.must(err)
		pod.ResourceVersion, pod.Status.Phase = "", corev1.PodRunning
		_, err = s.api.Pods("default").UpdateStatus(s.Context(), pod, metav1.UpdateOptions{})
		s.must(err)
		s.choose(wire.FaultTransfer)
		s.wantError(s.Context(), "nodes/proxy")
	})
}

// The victim still reports a healthy cluster after the fault's start, but no longer its lock.
func TestLateKillIsNoHealing(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		var dying atomic.Bool
		s.reject(http.StatusBadGateway, func(req *http.Request) bool {
			if req.URL.Path == wire.PathFaults+"/kill" && !req.URL.Query().Has("dryRun") {
				dying.Store(true)
				time.AfterFunc(2*time.Second, func() { dying.Store(false) })
			}
			return dying.Load() && req.URL.Path == wire.PathFaults
		})
		s.choose(wire.FaultKill)
		if r := s.wantVerdicts("no-failover", "no-fault"); r.HealedMillis == nil || *r.HealedMillis < 1000 {
			s.Error(r)
		}
	})
}

func TestHealedVictimMustBeRead(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.choose(wire.FaultIsolate)
		s.cfg.FaultDuration, s.cfg.After = time.Second, 5*time.Second
		s.cfg.Observe = func(now Snapshot) {
			if now.Timeline.has(eventHealed) && s.servers["s1"] != nil {
				s.kill("s1")
			}
		}
		s.wantVerdicts("unverified")
	})
}

func TestMaxGapBelowTheWritersPace(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.choose(wire.FaultIsolate)
		s.cfg.FaultDuration, s.cfg.MaxGap = 10*time.Minute, 500*time.Millisecond
		s.wantError(s.Context(), "raise --max-gap to 960ms")
	})
}

func podsOnW1(lease string) []corev1.Pod {
	return []corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", Annotations: map[string]string{wire.AnnotationFence: lease}}, Spec: corev1.PodSpec{NodeName: "w1"}}}
}

func TestFencedPodsAreAnnounced(t *testing.T) {
	var out strings.Builder
	r := &run{Config: Config{Node: "w1", Progress: &out}}
	if err := r.announceFenced(podsOnW1("30s")); err != nil || !strings.Contains(out.String(), "shop/db is killed") {
		t.Errorf("a named node: %q, %v", &out, err)
	}
	if r.chosenNode = true; r.announceFenced(podsOnW1("30s")) == nil || r.announceFenced(podsOnW1("")) != nil {
		t.Error("a chosen node must be refused exactly if it has a fenced pod")
	}
}

func TestOnlyExpectedHarmIsExcused(t *testing.T) {
	for _, c := range []struct {
		lease, reason     string
		notReady, excused bool
	}{
		{"", reasonDeleted, true, true}, {"", reasonDeleted, false, false}, {"", "restarted", true, false},
		{"30s", "restarted", false, true}, {"1h", "restarted", true, false},
	} {
		p := Pods{Restarted: []Pod{{"shop/db", c.reason}}}
		p.excuse("w1", podsOnW1(c.lease), time.Minute, c.notReady)
		if (len(p.Restarted) == 0) != c.excused {
			t.Errorf("%+v: %+v", c, p)
		}
	}
}

// serveProbes responds to the drill's probes with the status that the function returns.
func (s *simulation) serveProbes(respond func() int) {
	s.Cleanup(func() { probeDial = nil })
	probeDial = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			if _, err := http.ReadRequest(bufio.NewReader(far)); err == nil {
				fmt.Fprintf(far, "HTTP/1.1 %d Status\r\nContent-Length: 0\r\n\r\n", respond())
			}
		}()
		return near, nil
	}
	s.cfg.Probes = []string{"http://shop.test/"}
}

func TestStalledProbe(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		var requests atomic.Int32
		s.serveProbes(func() int {
			if requests.Add(1) == 20 {
				time.Sleep(4400 * time.Millisecond)
			}
			return http.StatusOK
		})
		s.cfg.MaxGap, s.cfg.Interval = 3*time.Second, 500*time.Millisecond
		s.wantVerdicts("probe-gap")
		requests.Store(0)
		s.cfg.MaxProbeGap = 5 * time.Second
		s.wantVerdicts()
	})
}
