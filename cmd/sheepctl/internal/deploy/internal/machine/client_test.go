package machine

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
)

// roundTripper stands in for the SSH session.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

func serverBehind(transport roundTripper) *Service {
	return &Service{Host: &Host{Label: "a", Link: NewLink(nil), Transport: transport}, Role: layout.Server}
}

func responding(code int, retryAfter, body string) roundTripper {
	return func(*http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		w.Header().Set("Location", "/elsewhere")
		if retryAfter != "" {
			w.Header().Set("Retry-After", retryAfter)
		}
		w.WriteHeader(code)
		_, err := io.WriteString(w, body)
		return w.Result(), err
	}
}

func failing(err error) roundTripper {
	return func(*http.Request) (*http.Response, error) { return nil, err }
}

func TestRequestsOnTheWire(t *testing.T) {
	var got string
	s := serverBehind(func(req *http.Request) (*http.Response, error) {
		var body []byte
		if req.Body != nil {
			body, _ = io.ReadAll(req.Body) // it is in memory
		}
		got = fmt.Sprintf("%s %s by %s as %s: %s", req.Method, req.URL, req.UserAgent(), req.Header.Get("Content-Type"), body)
		return responding(http.StatusOK, "", `{"Name": "b"}`)(req)
	})
	for _, c := range []struct {
		method, path string
		in           any
		want         string
	}{
		{http.MethodGet, objects.PodsPath + "?fieldSelector=spec.nodeName%3Db", nil,
			"GET https://any-server:443/api/v1/pods?fieldSelector=spec.nodeName%3Db by sheepctl as application/json: "},
		{http.MethodPost, "[fd00::1]:9876/x", []int{1}, "POST https://[fd00::1]:9876/x by sheepctl as application/json: [1]"},
		{http.MethodPatch, "/x?dryRun=All", map[string]any{"a": nil},
			`PATCH https://any-server:443/x?dryRun=All by sheepctl as application/merge-patch+json: {"a":null}`},
	} {
		var out struct{ Name string }
		if err := s.Call(t.Context(), c.method, c.path, c.in, &out); err != nil || got != c.want || out.Name != "b" {
			t.Errorf("got %q, %v and %v, want %q", got, out, err, c.want)
		}
	}
}

func TestFailedRequests(t *testing.T) {
	const get, post = http.MethodGet, http.MethodPost
	const busy = `{"kind": "Status", "message": "busy", "details": {"retryAfterSeconds": 1}}`
	const budget = `{"kind": "Status", "message": "Cannot evict.", "details": {"causes": [{"message": "web needs 2"}]}}`
	cutOff := func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))}, nil
	}
	silent := func(req *http.Request) (*http.Response, error) {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	slowlyBusy := func(req *http.Request) (*http.Response, error) {
		time.Sleep(requestTimeout - time.Millisecond)
		return responding(503, "1", busy)(req)
	}
	for name, c := range map[string]struct {
		method    string
		transport roundTripper
		attempts  int
		takes     time.Duration
		want      string
	}{
		"Retry-After":               {post, responding(503, "9", busy), 5, 4 * time.Second, "busy"},
		"a write that may be made":  {post, responding(503, "", busy), 1, 0, "busy"},
		"a disruption budget":       {post, responding(429, "", budget), 1, 0, "Cannot evict. web needs 2"},
		"other causes":              {post, responding(422, "", budget), 1, 0, "Cannot evict."},
		"plain text":                {get, responding(500, "", "not\x1b ready\n"), 1, 0, "GET /x: 500 Internal Server Error: not ready"},
		"a redirect":                {get, responding(302, "", "moved"), 1, 0, "GET /x: 302 Found: moved"},
		"a read loses its session":  {get, failing(io.ErrClosedPipe), 5, 4 * time.Second, io.ErrClosedPipe.Error()},
		"a write loses its session": {post, failing(io.ErrClosedPipe), 1, 0, io.ErrClosedPipe.Error()},
		"a read is cut off":         {get, cutOff, 5, 4 * time.Second, "unexpected EOF"},
		"a write is cut off":        {post, cutOff, 1, 0, "unexpected EOF"},
		"no server":                 {get, failing(ErrNoServer), 1, 0, "no server responds"},
		"no login":                  {get, failing(exitError{error: errors.New("denied"), Code: 255}), 1, 0, "denied"},
		"no response":               {get, silent, 1, requestTimeout, "context deadline exceeded"},
		"a timeout between two":     {get, slowlyBusy, 1, requestTimeout, "busy"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, attempts := time.Now(), 0
			s := serverBehind(func(req *http.Request) (*http.Response, error) {
				attempts++
				return c.transport(req)
			})
			err := s.Call(t.Context(), c.method, "/x", nil, nil)
			if fmt.Sprint(err) != "the API at a: "+c.want || attempts != c.attempts || time.Since(began) != c.takes {
				t.Errorf("%s: got %q after %d attempts in %v, want %q after %d in %v",
					name, err, attempts, time.Since(began), c.want, c.attempts, c.takes)
			}
		})
	}
}

func TestNoRequestFollowsTheLossOfTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lost error
		attempts := 0
		s := serverBehind(func(req *http.Request) (*http.Response, error) {
			attempts++
			lost = errors.New("lost")
			return responding(http.StatusServiceUnavailable, "1", "")(req)
		})
		s.Host.Link.CheckLease = func() error { return lost }
		if err := s.Post(t.Context(), "/x", 1); !dialogue.IsPermanent(err) || attempts != 1 {
			t.Errorf("got %v after %d attempts, want a permanent error after one", err, attempts)
		}
	})
}

func TestOtherClientsNeedTheLease(t *testing.T) {
	var lost error
	sent := 0
	s := serverBehind(func(req *http.Request) (*http.Response, error) {
		sent++
		return responding(http.StatusOK, "", "{}")(req)
	})
	s.Host.Link.CheckLease = func() error { return lost }
	for _, lost = range []error{nil, errors.New("lost")} {
		response, err := s.Host.HTTPClient().Post("https://"+AnyServer+"/x", "application/json", strings.NewReader("{}"))
		if err == nil {
			err = response.Body.Close()
		}
		if !errors.Is(err, lost) || sent != 1 {
			t.Errorf("got %v after %d requests, want %v after one", err, sent, lost)
		}
	}
}

func TestKindsOfRefusals(t *testing.T) {
	for _, c := range []struct {
		method string
		code   int
		is     func(error) bool
	}{
		{http.MethodGet, http.StatusNotFound, apierrors.IsNotFound},
		{http.MethodPost, http.StatusConflict, apierrors.IsAlreadyExists},
		{http.MethodDelete, http.StatusConflict, apierrors.IsConflict},
		{http.MethodPatch, http.StatusUnprocessableEntity, apierrors.IsInvalid},
	} {
		s := serverBehind(responding(c.code, "", "no Status"))
		if err := s.Call(t.Context(), c.method, "/x", nil, nil); !c.is(err) {
			t.Errorf("%s with %d is not recognized: %v", c.method, c.code, err)
		}
	}
}
