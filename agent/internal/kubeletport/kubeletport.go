// Package kubeletport serves a node's metrics where Prometheus and metrics-server expect those of
// a kubelet: over HTTPS, to bearer tokens that may get nodes/metrics. It serves nothing else.
package kubeletport

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/net/netutil"
)

// maxConnections keeps clients from using up the agent's file descriptors.
const maxConnections = 256

var paths = []string{"/metrics", "/metrics/cadvisor", "/metrics/resource", "/metrics/probes", "/metrics/slis"}

// Config is what Serve needs. All fields are required.
type Config struct {
	Node        string
	Certificate *Certificate
	// Metrics gets the authorized requests, without their headers.
	Metrics http.Handler
	// DialAPI opens a TLS connection to a server, without a client certificate.
	DialAPI func(context.Context) (net.Conn, error)
	Logger  hclog.Logger
}

// Serve serves until ctx ends, and closes l.
func Serve(ctx context.Context, l net.Listener, cfg Config) error {
	defer l.Close()
	if _, err := cfg.Certificate.get(nil); err != nil {
		return err
	}
	server := &http.Server{
		Handler: handler(cfg), ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute, IdleTimeout: 90 * time.Second, MaxHeaderBytes: 32 << 10,
		ErrorLog: cfg.Logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}), DisableGeneralOptionsHandler: true,
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	return server.Serve(tls.NewListener(netutil.LimitListener(l, maxConnections), &tls.Config{GetCertificate: cfg.Certificate.get}))
}

func handler(cfg Config) http.HandlerFunc {
	access := newAuthorizer(cfg)
	return func(w http.ResponseWriter, r *http.Request) {
		status, why := access.check(r.Context(), r.Header.Get("Authorization"))
		switch {
		case status != http.StatusOK:
			w.Header().Set("Connection", "close") // only scrapers keep a connection
			http.Error(w, why, status)
		case !slices.Contains(paths, r.URL.EscapedPath()):
			http.Error(w, "this port serves only "+strings.Join(paths, ", "), http.StatusNotFound)
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			http.Error(w, "metrics are read with GET", http.StatusMethodNotAllowed)
		default:
			r = r.Clone(r.Context())
			clear(r.Header) // no Accept: parts of the response exist in the text format only
			cfg.Metrics.ServeHTTP(w, r)
		}
	}
}
