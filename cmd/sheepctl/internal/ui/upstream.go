package ui

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"

	"k8s.io/client-go/rest"
)

// upstream sends the page's requests to the cluster. Only content types and warnings cross
// it: no session key, impersonation, upgrade, cookie or redirect.
type upstream struct {
	base      string
	transport http.RoundTripper
}

func newUpstream(config *rest.Config) (*upstream, error) {
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.UserAgent = "sheepctl-ui"
	transport, err := rest.TransportFor(config)
	return &upstream{strings.TrimSuffix(base.String(), "/"), transport}, err
}

// send needs a uri that begins with a slash.
func (u *upstream) send(ctx context.Context, method, uri string, header http.Header, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, u.base+uri, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Accept": header["Accept"], "Content-Type": header["Content-Type"]}
	return u.transport.RoundTrip(req)
}

func (u *upstream) forward(w http.ResponseWriter, r *http.Request, uri string) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	resp, err := u.send(r.Context(), r.Method, uri, r.Header, body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer resp.Body.Close()
	w.Header().Set("Content-Type", resp.Header.Get("Content-Type"))
	w.Header().Set("Shepherd-Server", resp.Request.URL.Host) // the page moves its watches when this changes
	w.Header()["Warning"] = resp.Header["Warning"]
	w.Header()["Date"] = resp.Header["Date"] // the cluster time
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, resp.Body); err != nil {
		panic(http.ErrAbortHandler) // a truncated response must not look complete
	}
}
