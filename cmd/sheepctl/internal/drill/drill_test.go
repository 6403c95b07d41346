package drill

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
)

// wantVerdicts runs the drill and wants these failures, and nothing left behind.
func (s *simulation) wantVerdicts(want ...string) *Report {
	s.Helper()
	report, err := Run(s.Context(), s.cfg)
	s.must(err)
	var got []string
	for _, f := range report.Failures {
		got = append(got, f.Verdict)
	}
	if !slices.Equal(slices.Compact(got), want) || (report.Err() == nil) != (len(want) == 0) {
		s.Errorf("verdicts %v, want %v:%v", report.Failures, want, report)
	}
	s.wantClean()
	return report
}

func (s *simulation) wantError(ctx context.Context, text string) {
	s.Helper()
	if report, err := Run(ctx, s.cfg); report != nil || err == nil || !strings.Contains(err.Error(), text) {
		s.Errorf("got %v, want an error with %q", err, text)
	}
	s.wantClean()
}

func TestDrillPasses(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		if r := s.wantVerdicts(); r.Acknowledged == 0 || len(r.Servers) != 3 {
			s.Error(r)
		}
	})
}

func TestPulledCable(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(string) { s.net.Isolate("s1:1", []string{"s2:1", "s3:1", "client:1"}, true) })
		start := time.Now()
		r := s.wantVerdicts()
		if r.GapMillis < 75 || r.GapMillis > 1000 || !r.Servers[0].Down || time.Since(start) > 10*time.Second {
			s.Errorf("after %v:%v", time.Since(start), r)
		}
		if !strings.Contains(r.String(), "failed: server/s1: it does not respond to the other servers") {
			s.Errorf("the findings lack the victim:%v", r)
		}
		s.net.Heal() // writes that were stuck arrive now
		time.Sleep(25 * time.Second)
		s.wantClean()
	})
}

func TestVerdictNoFailover(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(string) {})
		s.wantVerdicts("no-failover")
		s.cfg.Fault.Inject = Transfer().Inject // an election, but nothing was killed
		s.wantVerdicts("no-failover")
		s.fault(func(leader string) { // a victim that is back before the end was hit all the same
			s.net.Isolate(leader+":1", []string{"s1:1", "s2:1", "s3:1"}, true)
			time.Sleep(time.Second)
			s.net.Heal()
		})
		s.wantVerdicts()
	})
}

func TestVerdictLost(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(leader string) {
			s.kill(leader)
			s.bug.Store(new(func(context.Context, *wire.Request, handler) *wire.Response {
				return &wire.Response{Status: http.StatusCreated, Body: []byte("{}")}
			}))
		})
		s.wantVerdicts("lost")
	})
}

func TestVerdictDoubled(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(leader string) {
			s.kill(leader)
			s.bug.Store(new(func(ctx context.Context, req *wire.Request, next handler) *wire.Response {
				twin := *req
				twin.Nonce[0]++
				next(ctx, &twin)
				return next(ctx, req)
			}))
		})
		s.wantVerdicts("doubled")
	})
}

func TestVerdictRestarted(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		pods := s.api.Pods("default")
		pod, err := pods.Create(s.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"},
			Spec: corev1.PodSpec{SchedulerName: "none", Containers: []corev1.Container{{Name: "c", Image: "web"}}}}, metav1.CreateOptions{})
		s.must(err)
		report := func(restarts int32) {
			pod.ResourceVersion, pod.Status.Phase = "", corev1.PodRunning
			pod.Status.ContainerStatuses = []corev1.ContainerStatus{running(restarts, 0, 0)}
			_, err := pods.UpdateStatus(s.Context(), pod, metav1.UpdateOptions{})
			s.must(err)
		}
		report(0)
		s.fault(func(leader string) { s.kill(leader); report(1) })
		s.wantVerdicts("restarted")
	})
}

func TestVerdictUnverified(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(leader string) { s.kill(leader); s.net.Block("client:1", "s2:1", true) })
		s.wantVerdicts("unverified")
	})
}

// Writes resume after the failover and then stop for good.
func TestVerdictOutage(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(leader string) { s.kill(leader); time.Sleep(time.Second); s.kill("s2") })
		r, err := Run(s.Context(), s.cfg)
		if r == nil || r.Passed || r.Failures[0].Verdict != "outage" || r.GapMillis < retryTime.Milliseconds() {
			s.Errorf("report: %v", r)
		}
		if err == nil || !strings.Contains(err.Error(), "sheepctl delete configmaps -n default -l") {
			s.Errorf("cleanup: %v", err)
		}
	})
}

func TestRefusals(t *testing.T) {
	simulate(t, 1, func(s *simulation) { s.wantError(s.Context(), "needs three servers") })
	simulate(t, 3, func(s *simulation) {
		s.fault(func(string) { s.Error("the fault was injected") })
		s.cfg.Namespace = "missing"
		s.wantError(s.Context(), `"missing" not found`)
		s.cfg.Namespace = "default"

		s.net.Isolate("s2:1", []string{"s3:1"}, true)
		s.wantError(s.Context(), "s2 and s3 do not reach each other")
		s.net.Heal()
		time.Sleep(5 * time.Second)

		time.AfterFunc(s.cfg.Before/2, func() { s.net.Isolate("s2:1", []string{"s1:1", "s3:1"}, true) })
		s.wantError(s.Context(), "s2 is not healthy")
		s.kill("s2")
		s.wantError(s.Context(), "s2 is not healthy")
	})
}

func TestServerThatFallsBehindUnderLoad(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(string) { s.Error("the fault was injected") })
		s.cfg.Before = 5 * time.Second
		time.AfterFunc(time.Second, func() { s.net.Isolate("s2:1", []string{"s1:1", "s3:1"}, true) })
		s.wantError(s.Context(), "or raise --interval")
	})
}

func TestIntervalLimitsTheLoad(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.choose(wire.FaultIsolate)
		s.cfg.Interval, s.cfg.FaultDuration = time.Second, 15*time.Second
		start := time.Now()
		report := s.wantVerdicts()
		seconds := int(time.Since(start) / time.Second)
		// The four writers of the majority keep their pace, which a long fault does not lower further.
		if writes := report.Acknowledged; writes < 4*15 || writes > 6*(seconds+1) {
			s.Errorf("%d writes in %d s", writes, seconds)
		}
	})
}

func TestAbortedDrillCleansUp(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.cfg.Fault = Fault{Inject: func(context.Context, rest.Interface, wire.Member) error { return errors.New("exit status 1") }}
		s.wantError(s.Context(), "exit status 1")

		ctx, cancel := context.WithTimeout(s.Context(), s.cfg.Before/2)
		defer cancel()
		s.fault(func(string) { s.Error("the fault was injected after Ctrl-C") })
		s.wantError(ctx, "interrupted")

		ctx, interrupt := context.WithCancel(s.Context())
		s.fault(func(leader string) { s.kill(leader); interrupt() })
		s.wantError(ctx, "interrupted")
	})
}

func TestGap(t *testing.T) {
	for want, millis := range map[int64][]int64{
		60:  {0, 990, 1050, 1100, 1150}, // the pause before the fault does not count
		170: {990, 1010, 1180},
		190: {990, 1010}, // silence at the end does
		700: {500},
	} {
		var acks []time.Time
		for _, ms := range millis {
			acks = append(acks, time.UnixMilli(ms))
		}
		if got := gap(acks, time.UnixMilli(1000), time.UnixMilli(1200)); got.Milliseconds() != want {
			t.Errorf("%v: gap %v, want %d ms", millis, got, want)
		}
	}
}
