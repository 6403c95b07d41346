package drill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

const (
	probeInterval = 20 * time.Millisecond
	probeTimeout  = 5 * time.Second
	maxProbeBody  = 1 << 20
)

// Probe is how one of the user's URLs responded.
type Probe struct {
	URL       string `json:"url"` // without credentials and query
	Requests  int    `json:"requests"`
	Failed    int    `json:"failed"`
	GapMillis int64  `json:"gapMillis"`
	Error     string `json:"error,omitempty"` // the first

	target string
	lane   int
}

// probeClient has none of the cluster's credentials. Each request opens a connection, because an
// established one would bypass the Service's load balancing.
var probeClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, Proxy: http.ProxyFromEnvironment},
	Timeout:       probeTimeout,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// newProbe fails if the URL does not work now.
func newProbe(ctx context.Context, target string) (*Probe, error) {
	u, err := url.Parse(target)
	if err != nil {
		return nil, err
	}
	u.User, u.RawQuery, u.Fragment = nil, "", ""
	p := &Probe{URL: u.String(), target: target}
	if err := p.get(ctx); err != nil {
		return nil, fmt.Errorf("--probe %s fails already (%v): give a URL that works from this machine", p.URL, err)
	}
	return p, nil
}

func (p *Probe) get(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.target, nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "sheepctl-drill")
	resp, err := probeClient.Do(req)
	if err != nil {
		return errors.Unwrap(err) // of a url.Error, which has the query
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("HTTP %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxProbeBody))
	return err
}

// try counts one request. It is never aborted: one that hangs at the end is a failure, too.
func (p *Probe) try() error {
	err := p.get(context.Background())
	if p.Requests++; err != nil {
		if p.Failed++; p.Failed == 1 {
			p.Error = err.Error()
		}
	}
	return err
}
