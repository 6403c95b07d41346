package dashboard

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestHandler(t *testing.T) {
	h := Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }))
	for _, tt := range []struct {
		method, path, contentType string
		code                      int
	}{
		{"GET", "/ui/", "text/html", 200},
		{"HEAD", "/ui/", "text/html", 200},
		{"GET", "/ui", "", 302},
		{"GET", "/ui/missing", "", 404},
		{"GET", "/ui/../dashboard.go", "", 404},
		{"POST", "/ui/", "", 405},
		{"GET", "/ui/workloads", "text/plain", 418}, // the API's refusal
		{"GET", "/ui/workloads?namespace=a/b", "text/plain", 400},
		{"GET", "/uix", "", 418},
		{"GET", "/api", "", 418},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(tt.method, tt.path, nil))
		if w.Code != tt.code || !strings.HasPrefix(w.Header().Get("Content-Type"), tt.contentType) {
			t.Errorf("%+v: got %d, %v", tt, w.Code, w.Header())
		}
		if csp := w.Header().Get("Content-Security-Policy"); tt.code == 200 && (!strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe")) {
			t.Errorf("%s has the policy %q", tt.path, csp)
		}
	}
}

// The panic with which a handler aborts a list must end neither the process nor later examinations.
func TestWorkloadsSurviveAnAbortedList(t *testing.T) {
	abort := true
	h := Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `{"items":[]`)
		if strings.HasSuffix(r.URL.Path, "/pods") && abort {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, "}")
	}))
	for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("GET", "/ui/workloads", nil))
		if w.Code != want {
			t.Errorf("got %d, want %d: %s", w.Code, want, w.Body)
		}
		abort = false
	}
}
