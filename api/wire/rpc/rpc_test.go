package rpc

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func to(h http.Handler) Send {
	return func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result(), nil
	}
}

func TestCallReachesAHandler(t *testing.T) {
	greet := JSON(16, func(r *http.Request, name string) (string, error) {
		switch name {
		case "taken":
			return "", fmt.Errorf("greet: %w", Errorf(http.StatusConflict, "it is taken"))
		case "peer":
			return "", &ResponseError{Status: http.StatusUnauthorized, Message: "the peer refuses"}
		}
		return r.Header.Get("Authorization") + " " + name, nil
	})
	for name, c := range map[string]struct {
		body   any
		limit  int64
		status int
		text   string
	}{
		"success":                 {"you", 0, 0, "Bearer t you"},
		"a refusal":               {"taken", 0, 409, "greet: it is taken"},
		"the refusal of a peer":   {"peer", 0, 503, "the peer refuses"},
		"a body of another type":  {1, 0, 400, "malformed request: "},
		"a request that is large": {strings.Repeat("x", 15), 0, 400, "read the request: the body is larger than 16 bytes"},
		"a large response":        {"you", 8, 0, "the response is larger than 8 bytes"},
	} {
		req := Request{Method: "POST", URL: "http://s/", Body: c.body, Header: http.Header{"Authorization": {"Bearer t"}}, Limit: c.limit}
		got, err := Call[string](t.Context(), to(greet), req)
		if err != nil {
			got = err.Error()
		}
		if ResponseStatus(err) != c.status || !strings.HasPrefix(got, c.text) {
			t.Errorf("%s: got the status %d and %q", name, ResponseStatus(err), got)
		}
	}
}

func TestEachFormOfFailureKeepsItsMessage(t *testing.T) {
	for _, c := range []struct {
		body, header, want string
		cause              wire.Cause
	}{
		{`{"message":"no leader","cause":"Other"}`, "", "no leader", wire.CauseOther},
		{string(wire.FailureStatus(503, "ServiceUnavailable", "no leader")), "Repairing", "no leader", wire.CauseRepairing},
		{"no leader\n", "", "503 Service Unavailable: no leader", ""},
		{"", "", "503 Service Unavailable", ""},
	} {
		err := CallInto(t.Context(), to(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(wire.HeaderCause, c.header)
			Relay(w, &wire.Response{Status: 503, Body: []byte(c.body)})
		})), Request{URL: "http://s/"}, nil)
		if ResponseStatus(err) != 503 || err.Error() != c.want || wire.CauseOf(err) != c.cause {
			t.Errorf("%q: got %v with the cause %q", c.body, err, wire.CauseOf(err))
		}
	}
}

func TestMessageOfAFailureIsLimited(t *testing.T) {
	err := CallInto(t.Context(), to(NoBody(func(*http.Request) (int, error) {
		return 0, errors.New(strings.Repeat("x", 100_000))
	})), Request{URL: "http://s/"}, nil)
	if size := len(err.Error()); size < maxText || size > maxMessage+len("…") {
		t.Errorf("the error has %d bytes", size)
	}
}

func TestAFailureIsAWireError(t *testing.T) {
	w := httptest.NewRecorder()
	NoBody(func(*http.Request) (int, error) { return 0, errors.New("no leader") }).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	if w.Code != 503 || w.Header().Get("Content-Type") != "application/json" || w.Body.String() != `{"message":"no leader"}`+"\n" {
		t.Errorf("got %d, %v and %s", w.Code, w.Header(), w.Body)
	}
}
