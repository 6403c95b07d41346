package drill

import (
	"encoding/xml"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// verdictOf judges a passing report after a change.
func verdictOf(change func(*Report)) (verdicts string) {
	r := &Report{Before: Leader{"s1", 1}, After: Leader{"s2", 2}, Servers: []ReadBack{{Name: "s2"}}, History: History{Result: historyOK}}
	change(r)
	r.judge()
	for _, f := range r.Failures {
		verdicts += f.Verdict
	}
	return verdicts
}

func put(value string, call, returned time.Duration) access {
	return access{value: value, write: true, call: call, returned: returned}
}

func get(value string, call, returned time.Duration) access {
	return access{value: value, call: call, returned: returned}
}

func TestHistories(t *testing.T) {
	failed := func(a access) access { a.failed = true; return a }
	for name, c := range map[string]struct {
		want    string
		history []access
	}{
		"concurrent":            {"", []access{put("a", 1, 6), get("", 2, 3), get("a", 4, 5)}},
		"failed write, applied": {"", []access{failed(put("a", 1, 2)), put("b", 3, 4), get("a", 5, 6)}},
		"failed write and read": {"", []access{put("a", 1, 2), failed(put("b", 3, 4)), failed(get("", 5, 6)), get("a", 7, 8)}},
		"stale read":            {"not-linearizable", []access{put("a", 1, 2), put("b", 3, 4), get("a", 5, 6)}},
		"read goes back":        {"not-linearizable", []access{put("a", 1, 9), get("a", 2, 3), get("", 4, 5)}},
		"applied twice":         {"not-linearizable", []access{failed(put("a", 1, 2)), get("a", 3, 4), put("b", 5, 6), get("a", 7, 8)}},
		"in a later key":        {"not-linearizable", []access{put("a", 1, 2), {key: "k1", value: "a", call: 3, returned: 4}}},
		"no reads":              {"unverified", []access{put("a", 1, 2)}},
		"empty":                 {"unverified", nil},
	} {
		if got := verdictOf(func(r *Report) { r.History = checkHistory(c.history, time.Hour) }); got != c.want {
			t.Errorf("%s: verdict %q, want %q", name, got, c.want)
		}
	}
}

// Refuting this history takes 2^60 steps.
func TestUnknownIsNoPass(t *testing.T) {
	history := []access{get("never written", 3, 4)}
	for i := range 60 {
		history = append(history, put(fmt.Sprint(i), 1, 2))
	}
	h := checkHistory(history, 10*time.Millisecond)
	if got := verdictOf(func(r *Report) { r.History = h }); h.Result != historyUnknown || got != "unverified" {
		t.Errorf("%+v: verdict %q", h, got)
	}
}

func TestWatchContinuity(t *testing.T) {
	for events, want := range map[string]string{"1 2 3": "", "1 3": "watch", "1 2 2 3": "watch", "1 3 2": "watch"} {
		w := &watcher{seen: map[string]bool{}}
		for n := range strings.FieldsSeq(events) {
			w.receive(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{ResourceVersion: n}, Data: map[string]string{"number": n}}, false)
		}
		if got := verdictOf(func(r *Report) { r.Watches = []Watch{w.compare([]string{"1", "2", "3"})} }); got != want {
			t.Errorf("%s: verdict %q, want %q", events, got, want)
		}
	}
}

func TestProbe(t *testing.T) {
	var down atomic.Bool
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	defer app.Close()
	target := strings.Replace(app.URL, "//", "//user:secret@", 1) + "/?token=secret"
	p, err := newProbe(t.Context(), target)
	if err != nil || p.try() != nil || p.URL != app.URL+"/" {
		t.Fatal(p, err)
	}
	down.Store(true)
	if p.try() == nil || p.Requests != 2 || verdictOf(func(r *Report) { r.Probes = []*Probe{p} }) != "probe" {
		t.Errorf("%+v", p)
	}
	if _, err := newProbe(t.Context(), target); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("a URL that is down before the drill: %v", err)
	}
}

func TestChooseWorker(t *testing.T) {
	var nodes []corev1.Node
	var pods []corev1.Pod
	for i, name := range []string{"idle", "busy", "fenced"} {
		nodes = append(nodes, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
		for range i {
			pods = append(pods, corev1.Pod{Spec: corev1.PodSpec{NodeName: name}})
		}
	}
	pods[2].Annotations = map[string]string{wire.AnnotationFence: "30s"}
	for wanted, want := range map[string]string{"": "busy", "fenced": "fenced", "missing": ""} {
		if got, err := chooseWorker(wanted, nodes, pods); got != want || (err == nil) != (want != "") {
			t.Errorf("--node %q: %q, %v", wanted, got, err)
		}
	}
	if _, err := chooseWorker("", nodes[:1], nil); err == nil {
		t.Error("the only node was chosen")
	}
}

func TestMarkupStaysText(t *testing.T) {
	const markup = "\"><i>&\x00%s"
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	r := Report{Run: markup, Failures: []Failure{{markup, markup}}, Before: Leader{Name: markup}, Versions: []Version{{markup, markup}},
		Fault: FaultReport{Name: markup, Victim: markup, Peer: markup, Description: markup}, NewPod: NewPod{Error: markup}, HealedMillis: new(int64(1)),
		Servers: []ReadBack{{Name: markup, Error: markup}}, Probes: []*Probe{{URL: markup}}, Pods: Pods{Restarted: []Pod{{markup, markup}}},
		Timeline: Timeline{Start: at(0), End: at(9), fault: at(2), faultEnd: at(4), lanes: []lane{{name: markup, ok: []time.Time{at(1)}}},
			Events: []Event{{Kind: wire.EventControllers, Subject: markup, Time: at(3)}}}}
	var page strings.Builder
	if err := worst([]*Report{&r}).WriteHTML(&page); err != nil {
		t.Fatal(err)
	}
	for _, banned := range []string{"<i>", "<script", "style=", "src=", "href=", "url(", "%!"} {
		if strings.Contains(page.String(), banned) {
			t.Errorf("the report contains %s", banned)
		}
	}
	if n := strings.Count(page.String(), "&lt;i&gt;"); n < 20 || strings.Count(page.String(), "<svg") != 3 {
		t.Errorf("the text is shown %d times:\n%s", n, &page)
	}
	for _, svg := range []string{r.Timeline.SVG(), Timeline{}.SVG()} {
		if err := xml.Unmarshal([]byte(svg), new(struct{})); err != nil {
			t.Errorf("%v: %s", err, svg)
		}
	}
}

func TestFaultPrecedesItsElection(t *testing.T) {
	asked, late := time.Unix(1, 0), time.Unix(3, 0)
	r := Report{FaultTime: late, HealedMillis: new(int64(500)),
		Timeline: Timeline{Events: []Event{{Kind: wire.EventElected, Term: 1, Time: time.Unix(2, 0)}, {Kind: eventFault, Time: late}}}}
	r.backdate(asked)
	if !r.FaultTime.Equal(asked) || *r.HealedMillis != 2500 || r.Timeline.Events[0].Kind != eventFault {
		t.Error(&r)
	}
}

func TestProbeFollowsRedirects(t *testing.T) {
	app := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Referer() != "" {
			t.Errorf("the probe's query has leaked: %s", r.Referer())
		}
	}))
	defer app.Close()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := map[string]string{"/app": app.URL + "/?token=secret", "/loop": "/loop"}[r.URL.Path]; to != "" {
			w.Header().Set("Location", to)
		}
		w.WriteHeader(http.StatusPermanentRedirect)
	}))
	defer proxy.Close()
	p, err := newProbe(t.Context(), proxy.URL+"/app?token=secret")
	if err != nil || p.try() != nil || p.RedirectsTo != app.URL+"/" {
		t.Fatal(p, err)
	}
	app.Close()
	if p.try() == nil || verdictOf(func(r *Report) { r.Probes = []*Probe{p} }) != "probe" {
		t.Errorf("a redirect to a dead address passes: %+v", p)
	}
	for path, want := range map[string]string{"/app": "after a redirect to " + app.URL, "/loop": "more than 10 redirects", "/nowhere": "HTTP 308"} {
		if _, err := newProbe(t.Context(), proxy.URL+path); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %q", path, err, want)
		}
	}
}

func TestUnplannedElections(t *testing.T) {
	for name, c := range map[string]struct {
		fault   string
		elected []uint64 // the fault is in term 2
		after   uint64
		want    string
	}{
		"the failover":             {wire.FaultHang, []uint64{3}, 3, "[]"},
		"a split vote":             {wire.FaultHang, []uint64{4}, 4, "[]"},
		"a second one":             {wire.FaultHang, []uint64{3, 4}, 4, "[4]"},
		"before the fault":         {wire.FaultHang, []uint64{2, 3}, 3, "[2]"},
		"the leader was not hit":   {wire.FaultWorker, []uint64{3}, 3, "[3]"},
		"its winner did not say":   {wire.FaultHang, []uint64{3}, 5, "[5]"},
		"servers that do not tell": {wire.FaultTransfer, nil, 3, "[]"},
	} {
		r := Report{Fault: FaultReport{Name: c.fault}, Before: Leader{"s1", 2}, After: Leader{"s2", c.after}}
		for _, term := range c.elected {
			r.Timeline.Events = append(r.Timeline.Events, Event{Kind: wire.EventElected, Subject: "s2", Term: term})
		}
		var terms []uint64
		r.UnplannedElections = r.unplannedElections()
		for _, e := range r.UnplannedElections {
			terms = append(terms, e.Term)
		}
		if fmt.Sprint(terms) != c.want || strings.Contains(r.String(), "UNPLANNED") != (len(terms) > 0) {
			t.Errorf("%s: terms %v, want %s:%v", name, terms, c.want, &r)
		}
	}
}
