package agent

import (
	"net/http"
	"sync"
	"time"
)

// timeJump is the change of the cluster time that is worth a look at the certificate.
const timeJump = time.Minute

// clusterTime is the cluster time, as the Date header of the servers' responses tells it. Servers
// judge certificates and tokens by that, and this machine's clock may be wrong. It is safe for
// concurrent use.
type clusterTime struct {
	jumped chan struct{}

	mu   sync.Mutex
	date time.Time // zero until a server has told it
	at   time.Time // when; only its monotonic reading counts
}

func newClusterTime() *clusterTime { return &clusterTime{jumped: make(chan struct{}, 1)} }

// now is this machine's time until a server has responded.
func (c *clusterTime) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.date.IsZero() {
		return time.Now().Round(0)
	}
	return c.date.Add(time.Since(c.at))
}

func (c *clusterTime) set(date time.Time) {
	before := c.now()
	c.mu.Lock()
	c.date, c.at = date, time.Now()
	c.mu.Unlock()
	if date.Sub(before).Abs() > timeJump {
		kick(c.jumped)
	}
}

// observe returns a transport that takes the time from the responses of next, refusals included.
func (c *clusterTime) observe(next http.RoundTripper) http.RoundTripper { return dateReader{c, next} }

type dateReader struct {
	time *clusterTime
	next http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (d dateReader) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := d.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil { // a server that knows no cluster time sends none
		d.time.set(date)
	}
	return resp, nil
}

// ClusterTime is the time by which the servers judge this node's certificate.
func (a *Agent) ClusterTime() time.Time { return a.client.time.now() }

// ClusterTimeJumped receives when ClusterTime has changed by more than a minute at once.
func (a *Agent) ClusterTimeJumped() <-chan struct{} { return a.client.time.jumped }
