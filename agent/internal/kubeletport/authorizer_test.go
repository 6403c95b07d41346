package kubeletport

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

// reviewAPI responds to every review alike.
type reviewAPI struct {
	code int
	body string
}

func (a reviewAPI) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: a.code, Body: io.NopCloser(strings.NewReader(a.body))}, nil
}

func TestAuthorizerCachesBrieflyAndFailsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthorizer(Config{Logger: hclog.NewNullLogger()})
		allow, deny := reviewAPI{201, `{"status":{"allowed":true}}`}, reviewAPI{201, `{}`}
		check := func(api reviewAPI, header string, want int) {
			t.Helper()
			a.api = api
			if got, why := a.check(t.Context(), header); got != want {
				t.Errorf("%q: %d %s, want %d", header, got, why, want)
			}
		}
		check(allow, "", 401)
		check(allow, "Basic a", 401)
		check(reviewAPI{code: 401}, "Bearer a", 401)
		check(reviewAPI{201, "cut off"}, "Bearer a", 503)
		check(allow, "Bearer a", 200)
		check(deny, "Bearer a", 200)
		check(deny, "Bearer b", 403)
		time.Sleep(allowedFor)
		check(reviewAPI{code: 500}, "Bearer a", 503)
		for range maxReviews {
			a.reviews <- struct{}{}
		}
		check(allow, "Bearer b", 429)
		check(allow, "Bearer a", 200)
		time.Sleep(allowedFor)
		check(deny, "Bearer a", 403)
	})
}
