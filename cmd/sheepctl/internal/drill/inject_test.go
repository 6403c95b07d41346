package drill

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// immortal is the process of simulated servers, which is the test's own.
type immortal struct{}

func (immortal) Check(context.Context, string) error { return nil }
func (immortal) Kill() error                         { return errors.ErrUnsupported }
func (immortal) Hang(time.Duration) error            { return errors.ErrUnsupported }

func (s *simulation) choose(name string) {
	fault, err := ParseFault(name)
	s.must(err)
	s.cfg.Fault, s.cfg.HealTimeout = fault, 10*time.Second
}

// post asks a server for a fault, without the checks that sheepctl makes first.
func (s *simulation) post(server, fault, want string) {
	s.Helper()
	api, err := corev1client.NewForConfig(s.cfg.Cluster.ConfigFor("https://" + server + ":1"))
	s.must(err)
	if body, err := api.RESTClient().Post().RequestURI(wire.PathFaults + "/" + fault).DoRaw(s.Context()); (err == nil) != (want == "") || !strings.Contains(string(body), want) {
		s.Errorf("%s at %s: %s (%v), want %q", fault, server, body, err, want)
	}
}

func TestRounds(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.choose(wire.FaultIsolate)
		live := false
		s.cfg.Rounds, s.cfg.FaultDuration = 2, time.Second
		s.cfg.Observe = func(now Snapshot) {
			live = live || now.Round == 2 && strings.HasPrefix(now.Phase, "isolating") && strings.Contains(now.Timeline.SVG(), "elected")
		}
		r := s.wantVerdicts()
		if len(r.Rounds) != 2 || !live || r.GapMillis != max(r.Rounds[0].GapMillis, r.Rounds[1].GapMillis) || r.ReadGapMillis < 75 || !r.Timeline.has(wire.EventControllers) {
			s.Errorf("election seen live: %v%v", live, r)
		}
		s.cfg.MaxGap = 70 * time.Millisecond // a silent leader gets at least 75 ms
		if r := s.wantVerdicts("gap"); len(r.Rounds) != 1 {
			s.Errorf("the drill went on after a failure:%v", r)
		}

		ctx, interrupt := context.WithCancel(s.Context())
		defer interrupt()
		s.cfg.MaxGap, s.cfg.Observe = 0, func(now Snapshot) {
			if now.Round == 2 {
				interrupt()
			}
		}
		if r, err := Run(ctx, s.cfg); r == nil || r.Passed || !r.Stopped || r.Failures[0].Verdict != "incomplete" {
			s.Error(r, err)
		}
	})
}

func TestFaultMustHitAndHeal(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.choose(wire.FaultKill)
		s.wantVerdicts("no-failover", "no-fault")
		s.choose(wire.FaultIsolate)
		s.cfg.FaultDuration, s.cfg.HealTimeout = time.Second, time.Second
		time.AfterFunc(time.Second, func() { s.net.Isolate("s1:1", []string{"s2:1", "s3:1"}, true) })
		s.wantVerdicts("not-healed")
	})
}

func TestLeaderProtectsTheQuorum(t *testing.T) {
	simulate(t, 2, func(s *simulation) { s.post("s1", "isolate", "needs three voters") })
	simulate(t, 3, func(s *simulation) {
		for fault, want := range map[string]string{
			"melt": "unknown fault", "hang?duration=11m": "not a duration", "hang?duration=0s": "not a duration", "kill?duration=1s": "does not take",
			"hang?dryrun=true": "does not take", "hang?term=99": "term has changed", "cut-link?target=s1": "not a follower", "worker": "needs a node",
			"worker?target=w9": "does not respond",
		} {
			s.post("s1", fault, want)
		}
		s.post("s2", "isolate", "not the leader")
		s.net.Isolate("s2:1", []string{"s3:1"}, true)
		time.Sleep(time.Second)
		s.post("s1", "isolate", "not all servers reach each other")
		s.net.Heal()
		time.Sleep(5 * time.Second)

		// The lock holds before the fault shows, and at the next leader.
		s.post("s1", "cut-link?target=s2", "")
		s.post("s1", "isolate", "another drill")
		time.Sleep(4 * time.Second)
		s.post("s3", "isolate", "another drill")
		time.Sleep(4 * time.Second)
		s.post("s3", "isolate?dryRun=true", "")
		s.kill("s2")
		s.post("s3", "isolate", "s2 is not healthy")
	})
}

func TestTwoDrillsAtOnce(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.choose(wire.FaultIsolate)
		s.cfg.FaultDuration = time.Second
		results := make(chan error)
		for range 2 {
			go func() {
				report, err := Run(s.Context(), s.cfg)
				if err == nil {
					err = report.Err()
				}
				results <- err
			}()
		}
		if a, b := <-results, <-results; (a == nil) == (b == nil) || !strings.Contains(errors.Join(a, b).Error(), "could cost the quorum") {
			s.Errorf("want one pass and one refusal: %v; %v", a, b)
		}
		s.wantClean()
	})
}

// staleReads responds to reads of the register with its first version.
type staleReads struct{ http.RoundTripper }

func (t staleReads) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method != http.MethodGet || req.URL.Host != "s2:1" || !strings.HasSuffix(req.URL.Path, "-register") {
		return t.RoundTripper.RoundTrip(req)
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}},
		Body: io.NopCloser(strings.NewReader(`{"apiVersion":"v1","kind":"ConfigMap"}`))}, nil
}

func TestVerdictNotLinearizable(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.cfg.Cluster.Config.Wrap(func(next http.RoundTripper) http.RoundTripper { return staleReads{next} })
		s.wantVerdicts("not-linearizable")
	})
}

func TestPodThatCannotStart(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.fault(func(string) { s.Error("the fault was injected") })
		s.cfg.PodImage = "web" // there is no node
		s.wantError(s.Context(), "a pod of web (--pod-image) did not start")
	})
	if got := verdictOf(func(r *Report) { r.NewPod.Error = "it is Pending" }); got != "no-pod" {
		t.Errorf("verdict %q", got)
	}
}
