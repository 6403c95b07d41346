package apiserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// countingImporter names the image after the archive's size.
var countingImporter = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	if n, err := io.Copy(io.Discard, r.Body); err == nil {
		fmt.Fprintf(w, `{"images":[{"name":"web:%d","digest":"sha256:1"}]}`, n)
	}
})

func TestImageImport(t *testing.T) {
	t.Parallel()
	log := &auditLog{}
	f := newFixture(t, func(c *Config) { c.Audit = log })
	f.startAgent("n1", countingImporter)
	f.startAgent("older", http.NotFoundHandler())
	f.startAgent("picky", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "bad archive", http.StatusBadRequest) }))
	f.grant("", "User/ann", "create - nodes/images")
	f.grant("", "User/bob", "* - nodes,nodes/proxy")
	log.events = nil
	archive := strings.Repeat("x", 4e6) // above the limit of other requests
	for _, c := range []struct {
		who, method, path string
		code              int
		text              string
	}{
		{"admin", "POST", "n1/images", 200, "web:4000000"},
		{"user:ann", "POST", "n1/images", 200, "web:4000000"},
		{"user:bob", "POST", "n1/images", 403, "nodes/images"},
		{"node:n1", "POST", "n1/images", 403, ""},
		{"", "POST", "n1/images", 401, ""},
		{"admin", "PUT", "n1/images", 405, ""},
		{"admin", "POST", "n1/images?dryRun=All", 400, "no dry run"},
		{"admin", "POST", "none/images", 404, "not found"},
		{"admin", "POST", "older/images", 503, "earlier version"},
		{"admin", "POST", "picky/images", 400, "bad archive"},
	} {
		f.want(f.as(c.who, c.method, "/api/v1/nodes/"+c.path, "", archive), c.code, c.text)
		e := log.take(t)
		if e == nil || e.ResponseStatus.Code != c.code || (e.Annotations["shepherd.io/images"] == "web:4000000@sha256:1") != (c.code == 200) {
			t.Errorf("%+v: audit event %+v", c, e)
		}
	}
}

// The cause shows that a request has not waited for the dial's timeout.
func TestCommandsDoNotWaitForAnAbsentAgent(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.put(readyNode("gone", nil))
	if err := startAgent(t, f.server.Streams(), "gone", countingImporter).Close(); err != nil {
		t.Fatal(err)
	}
	testenv.Until(t, "the end of the session", func() bool {
		_, err := f.server.Streams().DialDirect(t.Context(), "gone")
		return errors.Is(err, ErrNoStream)
	})
	for _, request := range []string{
		"GET images", "DELETE images?image=web:1", "POST images", "POST images?step=export&image=web:1", "GET proxy/network",
	} {
		t.Log(request)
		method, path, _ := strings.Cut(request, " ")
		f.want(f.do(method, "/api/v1/nodes/gone/"+path, "", ""), http.StatusServiceUnavailable, string(wire.CauseAgentAbsent))
	}
}

func TestImageImportIsBounded(t *testing.T) {
	f := newFixture(t)
	f.startAgent("n1", countingImporter)
	stalled := func(size int64, want int) {
		t.Helper()
		body, w := io.Pipe()
		defer w.Close()
		req, err := http.NewRequestWithContext(testContext(t), "POST", f.http.URL+"/api/v1/nodes/n1/images", body)
		if err != nil {
			t.Fatal(err)
		}
		req.ContentLength = size
		req.Header.Set("Authorization", "Bearer admin")
		resp, err := f.http.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("status %d, want %d", resp.StatusCode, want)
		}
	}
	stalled(wire.MaxImageArchive+1, 413)
	f.server.images.toNodes.Add(maxImageImports)
	stalled(100, 429)
	f.server.images.toNodes.Add(-1)
	f.server.cfg.RequestTimeout = time.Second
	stalled(100, 504)
	if n := f.server.images.toNodes.Load(); n != maxImageImports-1 {
		t.Errorf("%d imports in flight", n)
	}
}

// The expiry of a grant is the deadline of its request, see withCaller.
func TestImageImportEndsWithItsCredentials(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.startAgent("n1", countingImporter)
	body, sender := io.Pipe()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	r, w := httptest.NewRequestWithContext(ctx, http.MethodPost, "/api/v1/nodes/n1/images", body), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer admin")
	f.server.ServeHTTP(pipeDeadline{w, sender}, r)
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "your access has ended") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// pipeDeadline ends the read of a request's body as a connection does.
type pipeDeadline struct {
	http.ResponseWriter
	sender *io.PipeWriter
}

func (p pipeDeadline) SetReadDeadline(time.Time) error {
	return p.sender.CloseWithError(os.ErrDeadlineExceeded)
}
