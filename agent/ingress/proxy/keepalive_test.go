package proxy

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestBackendProbesOutlastAShortOutage(t *testing.T) {
	const outage, wakeups, limit = 6 * time.Second, 5, 25 * time.Second
	k := backendKeepAlive
	dropped := int(outage/k.Interval) + 1
	if k.Count <= dropped+wakeups {
		t.Errorf("an outage of %v may cost %d probes and the wakeups %d more, but there are only %d", outage, dropped, wakeups, k.Count)
	}
	if detection := k.Idle + time.Duration(k.Count)*k.Interval; detection > limit {
		t.Errorf("a lost backend is noticed after %v, want at most %v", detection, limit)
	}
}

// A server's idle timeout can end just as a request arrives. This backend always loses that race.
func TestPostMeetsNoClosingConnection(t *testing.T) {
	const idleTimeout = time.Second
	var lastUse sync.Map // by the connection's address
	var arrived atomic.Int32
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if last, isReused := lastUse.Swap(r.RemoteAddr, time.Now()); isReused && time.Since(last.(time.Time)) >= idleTimeout {
			panic(http.ErrAbortHandler)
		}
		arrived.Add(1)
	}))
	want(t, f.send("POST", "/", strings.NewReader("first")), "200")
	time.Sleep(idleTimeout)
	want(t, f.send("POST", "/", strings.NewReader("second")), "200")
	if arrived.Load() != 2 {
		t.Errorf("two requests arrived %d times", arrived.Load())
	}
}
