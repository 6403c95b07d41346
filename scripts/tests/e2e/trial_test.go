package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// releasedSite is the Deployment NAME behind the site NAME.test, in the namespace NAME.
type releasedSite struct {
	healthLab
	*clientProgram
	name string
}

// siteManifest has automatic rollback and a readiness probe, which the faults of the application spare.
func siteManifest(name string, replicas int) string {
	guarded := strings.Replace(manifest(name, replicas), "spec:\n", "  annotations: {shepherd.io/auto-rollback: 'true'}\nspec:\n", 1)
	return guarded + testDomainIngress(name, "", "/", name)
}

func (l healthLab) newSite(t *testing.T, name, manifest string) releasedSite {
	s := releasedSite{l, emptySpace(t, l.testCluster, name), name}
	s.apply(t, manifest)
	s.awaitServing(t)
	return s
}

func (s releasedSite) awaitServing(t *testing.T) {
	s.run(t, "rollout", "status", "deployment/"+s.name, "--timeout=300s")
	url := "http://" + s.name + ".test/healthz"
	testenv.Until(t, "the site responds", func() bool { return s.visit(t.Context(), "GET", url) == http.StatusOK })
}

func (s releasedSite) release(t *testing.T, args string) {
	s.run(t, "patch", "deployment", s.name, "-p", `{"spec":{"template":{"spec":{"containers":[{"name":"web","args":[`+args+`]}]}}}}`)
}

// visitCounts are the results of 20 requests a second, of which a tenth is for /order.
type visitCounts struct {
	total int
	// failed has the times at which requests were sent, by their status. That is 0 without a response.
	failed map[int][]time.Time
}

func (v visitCounts) String() string {
	text := fmt.Sprint(v.total, " requests")
	for status, sent := range v.failed {
		first, last := slices.MinFunc(sent, time.Time.Compare), slices.MaxFunc(sent, time.Time.Compare)
		text += fmt.Sprintf(", %d with status %d within %v from %s",
			len(sent), status, last.Sub(first).Round(time.Millisecond), first.Format(time.StampMilli))
	}
	return text
}

// startVisitors returns a function that stops them, and waits for the requests in flight.
func (s releasedSite) startVisitors(t *testing.T) func() visitCounts {
	v := visitCounts{failed: map[int][]time.Time{}}
	var mu sync.Mutex
	var running sync.WaitGroup
	// The connections stay open, because each new one costs the lab a thread.
	transport := &http.Transport{MaxIdleConnsPerHost: 100, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return s.desk.Dial(ctx, network, s.workers[0].IP+":80")
	}}
	client := &http.Client{Timeout: 10 * time.Second, Transport: transport}
	visit := func(path string) {
		sent, status := time.Now(), 0
		if response, err := client.Get("http://" + s.name + ".test" + path); err == nil {
			if _, err := io.Copy(io.Discard, response.Body); err == nil {
				status = response.StatusCode
			}
			response.Body.Close()
		}
		mu.Lock()
		defer mu.Unlock()
		if v.total++; status != http.StatusOK {
			v.failed[status] = append(v.failed[status], sent)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	running.Go(func() {
		for i, start := 1, time.Now(); backoff.Sleep(ctx, time.Until(start.Add(time.Duration(i)*50*time.Millisecond))); i++ {
			path := "/"
			if i%10 == 0 {
				path = "/order"
			}
			running.Go(func() { visit(path) })
		}
	})
	return func() visitCounts {
		stop()
		running.Wait()
		transport.CloseIdleConnections()
		return v
	}
}

// awaitRollback returns when the new pod is gone. proof is a pattern.
func (s releasedSite) awaitRollback(t *testing.T, proof string) {
	t.Helper()
	out, code := s.try(t, "", "rollout", "status", "deployment/"+s.name, "--timeout=300s")
	if code == 0 || !regexp.MustCompile("was rolled back: revision 2 failed "+proof).MatchString(out) {
		t.Fatalf("rollout status: exit code %d\n%s%s", code, out, s.run(t, "events"))
	}
	t.Log(out)
	awaitOutput(t, s.clientProgram, "get pods -o jsonpath={..args}", "^$")
}

// TestVisitorsJudge logs the figures of cmd/docs/rollouts.md.
//
//gate:release outages
func TestVisitorsJudge(t *testing.T) {
	helms := map[string]string{"helm3": testenv.Fetched(t, "helm3"), "helm4": testenv.Fetched(t, "helm4")}
	c := ownCluster(t, 2)
	l := healthLab{c, c.sheepctl(t)}
	t.Run("releases", func(t *testing.T) {
		each := func(name string, test func(t *testing.T, name string)) {
			t.Run(name, func(t *testing.T) { t.Parallel(); test(t, name) })
		}
		for _, replicas := range []int{1, 3} {
			each(fmt.Sprint("all-fail-", replicas), l.badRelease(replicas, `"-fault=fail"`, `\d+ of \d+ \w+ .* with status 500`))
			each(fmt.Sprint("path-fails-", replicas), l.badRelease(replicas, `"-fault=fail","-fault-path=/order"`,
				`\d+ of \d+ requests for GET /order with status 500, while revision 1 failed 0 of`))
			each(fmt.Sprint("healthy-", replicas), func(t *testing.T, name string) {
				l.newSite(t, name, siteManifest(name, replicas)).goodRelease(t, `"-fault="`)
			})
			each(fmt.Sprint("unguarded-", replicas), func(t *testing.T, name string) { // the time to compare with
				l.newSite(t, name, manifest(name, replicas)+testDomainIngress(name, "", "/", name)).goodRelease(t, `"-fault="`)
			})
		}
		each("path-hangs", l.badRelease(3, `"-fault=hang","-fault-path=/order"`, `\d+ of \d+ requests for GET /order without a response`))
		each("listens-late", func(t *testing.T, name string) { // as in the manual: without a probe and without the annotation
			unprobed := regexp.MustCompile(`(?s) +readinessProbe:.*?---`).ReplaceAllString(manifest(name, 2), "---")
			l.newSite(t, name, unprobed+testDomainIngress(name, "", "/", name)).goodRelease(t, `"-delay=5s"`)
		})
		each("way-back", l.nameWayBack)
		for name, path := range helms {
			each(name, func(t *testing.T, name string) { l.releaseWithHelm(t, name, path) })
		}
	})
	t.Run("new leaders", l.judgeUnderNewLeaders)
}

func (l healthLab) badRelease(replicas int, args, proof string) func(*testing.T, string) {
	return func(t *testing.T, name string) {
		s := l.newSite(t, name, siteManifest(name, replicas))
		good := s.run(t, "get", "pods", "-o", "name")
		stop := s.startVisitors(t)
		s.release(t, args)
		s.awaitRollback(t, proof)
		t.Log(stop())
		if now := s.run(t, "get", "pods", "-o", "name"); now != good {
			t.Errorf("the pods were\n%sand are\n%s", good, now)
		}
	}
}

func (s releasedSite) goodRelease(t *testing.T, args string) {
	stop, began := s.startVisitors(t), time.Now()
	s.release(t, args)
	s.run(t, "rollout", "status", "deployment/"+s.name, "--timeout=300s")
	took := time.Since(began)
	v := stop()
	t.Logf("rolled out in %v; %v\n%s", took.Round(time.Millisecond), v, s.run(t, "events", "--for", "deployment/"+s.name))
	if len(v.failed) > 0 {
		t.Error(v)
	}
}

// nameWayBack has a bad release that nobody visits during its trial.
func (l healthLab) nameWayBack(t *testing.T, name string) {
	s := l.newSite(t, name, strings.Replace(siteManifest(name, 1), "annotations: {}", "annotations: {shepherd.io/probe-path: none}", 1))
	s.release(t, `"-fault=fail"`)
	s.run(t, "rollout", "status", "deployment/"+name, "--timeout=300s")
	stop := s.startVisitors(t)
	advice := awaitOutput(t, l.admin, "doctor", "sheepctl (rollout undo deployment/"+name+"[^`]*--to-revision=1)")
	stop()
	l.admin.run(t, strings.Fields(advice[1])...)
	s.awaitServing(t)
	testenv.Until(t, "the site works", func() bool { return s.visit(t.Context(), "GET", "http://"+name+".test/") == http.StatusOK })
}

// releaseWithHelm has one replica and no visitors, so the site's probe finds the fault.
func (l healthLab) releaseWithHelm(t *testing.T, name, program string) {
	s := releasedSite{l, emptySpace(t, l.testCluster, name), name}
	chart := writeFiles(t, map[string]string{
		"Chart.yaml":         "apiVersion: v2\nname: site\nversion: 0.1.0\n",
		"templates/all.yaml": strings.Replace(siteManifest(name, 1), "        ports:", "        args: [{{ .Values.arg }}]\n        ports:", 1),
	})
	helm := *s.clientProgram
	helm.path = program
	helm.run(t, "install", "site", chart, "--wait", "--timeout=300s")
	s.awaitServing(t)
	failure := step{args: "upgrade site " + chart + " --wait --set arg=-fault=fail", refused: true}
	if name == "helm3" { // it reads no condition, so it waits until its timeout
		failure.args, failure.want = failure.args+" --timeout=40s", []string{"context deadline exceeded"}
	} else {
		failure.args, failure.want = failure.args+" --timeout=300s", []string{"probes for GET / with status 500"}
	}
	helm.steps(t, []step{failure})
	s.awaitRollback(t, `\d+ of \d+ probes`)
	helm.run(t, "upgrade", "site", chart, "--wait", "--timeout=300s", "--set", "arg=-fault=")
}

// judgeUnderNewLeaders kills the leader during a trial, and after its verdict.
func (l healthLab) judgeUnderNewLeaders(t *testing.T) {
	box := newInbox(t, l.testCluster)
	l.admin.run(t, "notify", "add", box.url+"/json/"+targetSecret)
	s := l.newSite(t, "leaders", siteManifest("leaders", 1))
	stop := s.startVisitors(t)
	s.release(t, `"-fault=hang","-fault-path=/order"`)
	awaitOutput(t, s.clientProgram, "get endpoints leaders -o jsonpath={.subsets[0].addresses[*].ip}", " ")
	const proof = `\d+ of \d+ requests for GET /order without a response, while revision 1 failed 0 of \d+`
	for range 2 {
		noError(t, l.leader(t).Daemon.Kill())
		l.restore(t)
		s.awaitRollback(t, proof)
	}
	t.Log(stop())
	t.Log(awaitOutput(t, l.admin, "history rollout -n leaders", ".*rolled back: revision 2 failed "+proof+".*")[0])
	t.Log(awaitOutput(t, l.admin, "doctor", "(?s)Release rolled back: revision 2 failed.*--to-revision=1")[0])
	awaitOutput(t, l.admin, "get --raw "+findings.Path, `"detail":"revision 2 failed `+proof) // what the dashboard shows
	l.await(t, 3*time.Minute, "a notification", func(context.Context) error {
		box.mu.Lock()
		defer box.mu.Unlock()
		if !regexp.MustCompile(proof).MatchString(box.messages) {
			return fmt.Errorf("the webhook has %q", box.messages)
		}
		return nil
	})
}
