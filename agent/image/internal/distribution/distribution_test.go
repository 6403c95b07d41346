package distribution

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
)

// inMemory is a registry without a network, for bubbles of time.
type inMemory http.HandlerFunc

func (h inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

func (h inMemory) client(s *State, image, user string) *Client {
	return s.Client(Repository{Base: url.URL{Scheme: "https", Host: "127.0.0.1", Path: "/v2"}, Name: image}, "1", authn.AuthConfig{Username: user}, h)
}

func TestRetryAfter(t *testing.T) {
	for _, c := range []struct {
		status int
		header string
		want   string // seconds at which requests arrive
	}{
		{429, "30", "[0 30 60 90]"},
		{503, "40", "[0 40 80]"},
		{429, "Mon, 01 Jan 2024 00:01:00 GMT", "[0 60]"},
		{429, "", "[0 1 3 7 22 23 25 29 59 60 62 66]"},
		{429, "-1", "[0 1 3 7 22 23 25 29 59 60 62 66]"},
		{429, "99999999999999999999", "[0]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var at []float64
			began, s := time.Now(), NewState()
			registry := inMemory(func(w http.ResponseWriter, _ *http.Request) {
				at = append(at, time.Since(began).Seconds())
				w.Header().Set("Date", "Mon, 01 Jan 2024 00:00:00 GMT")
				w.Header().Set("Retry-After", c.header)
				w.WriteHeader(c.status)
			})
			for range 100 {
				if _, err := registry.client(s, "image", "").Resolve(t.Context(), true); !errors.Is(err, ErrCooldown) {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if fmt.Sprint(at) != c.want {
				t.Errorf("%+v: requests at %v", c, at)
			}
		})
	}
}

func TestPullsFinishAtOneRequestASecond(t *testing.T) {
	for _, header := range []string{"", "1"} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var last time.Time
			registry := inMemory(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				since := time.Since(last)
				switch last = time.Now(); { // refused requests count too
				case since < time.Second:
					w.Header().Set("Retry-After", header)
					w.WriteHeader(http.StatusTooManyRequests)
				case r.URL.Path == "/token":
					fmt.Fprint(w, `{"token":"t"}`)
				case r.Header.Get("Authorization") != "Bearer t":
					w.Header().Set("WWW-Authenticate", `Bearer realm="https://127.0.0.1/token"`)
					w.WriteHeader(http.StatusUnauthorized)
				}
			})
			began, s := time.Now(), NewState()
			var pulls sync.WaitGroup
			for i := range 5 {
				pulls.Go(func() {
					c := registry.client(s, fmt.Sprint("image", i), "")
					_, err := c.Resolve(t.Context(), false)
					if err == nil {
						_, err = c.Manifest(t.Context(), "1", "")
					}
					if err != nil {
						t.Errorf("Retry-After %q: %v", header, err)
					}
				})
			}
			pulls.Wait()
			if time.Since(began) > 30*time.Second {
				t.Errorf("Retry-After %q: 20 requests took %v", header, time.Since(began))
			}
		})
	}
}

func TestExhaustedQuotaSparesCachedImagesAndOtherAccounts(t *testing.T) {
	registry := inMemory(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	})
	s := NewState()
	if _, err := registry.client(s, "outdated", "").Manifest(t.Context(), "1", ""); !errors.Is(err, ErrCooldown) {
		t.Fatal(err)
	}
	for _, c := range []struct {
		image, user    string
		cached, passes bool
	}{{"outdated", "", true, false}, {"new", "", false, true}, {"cached", "", true, true}, {"outdated", "ann", false, true}} {
		if _, err := registry.client(s, c.image, c.user).Resolve(t.Context(), c.cached); (err == nil) != c.passes {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestLimitedRepositoryDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := inMemory(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "limited") {
				w.WriteHeader(http.StatusTooManyRequests)
			}
		})
		s := NewState()
		var pulls sync.WaitGroup
		pulls.Go(func() {
			if _, err := registry.client(s, "limited", "").Manifest(t.Context(), "1", ""); !errors.Is(err, ErrCooldown) {
				t.Errorf("the limited repository: %v, want a cooldown", err)
			}
		})
		for _, wait := range []func(){synctest.Wait, pulls.Wait} { // during its retries, and during its cooldown
			wait()
			began := time.Now()
			if _, err := registry.client(s, "other", "").Manifest(t.Context(), "1", ""); err != nil || time.Since(began) != 0 {
				t.Errorf("another repository: %v after %v of simulated time", err, time.Since(began))
			}
		}
	})
}

func FuzzBearerChallenge(f *testing.F) {
	for _, seed := range []string{"https://a/token?x=1", "repository:a:pull,push", `a "b" \`, ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		bearerChallenge(value)
		quoted := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value)
		got := bearerChallenge(`Basic realm="Bearer x", bEARER Realm = "` + quoted + `",service=s, Other realm="y"`)
		if len(got) != 2 || got["realm"] != value || got["service"] != "s" {
			t.Errorf("%q gives %q", value, got)
		}
	})
}

// failingTLS is a registry that serves HTTP, and HTTPS unless it has an error.
type failingTLS struct{ err error }

func (f failingTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme == "https" && f.err != nil {
		return nil, f.err
	}
	return httptest.NewRecorder().Result(), nil
}

func TestNoDowngradeOfARegistryWithTLS(t *testing.T) {
	expired := &tls.CertificateVerificationError{Err: errors.New("expired")}
	alert := &net.OpError{Op: "remote error", Err: errors.New("certificate required")}
	for name, c := range map[string]struct {
		pulls    []error
		insecure bool
		want     error
	}{
		"it never had TLS":        {pulls: []error{syscall.ECONNREFUSED}},
		"its TLS port is down":    {pulls: []error{nil, syscall.ECONNREFUSED}, want: syscall.ECONNREFUSED},
		"its certificate is bad":  {pulls: []error{expired}, want: expired},
		"it wants a certificate":  {pulls: []error{alert}, want: alert},
		"it is named as insecure": {pulls: []error{nil, expired}, insecure: true},
	} {
		var err error
		s, repo := NewState(), Repository{Base: url.URL{Host: "127.0.0.1", Path: "/v2"}, Name: "web", TryHTTP: true, Insecure: c.insecure}
		for _, failure := range c.pulls {
			_, err = s.Client(repo, "1", authn.AuthConfig{}, failingTLS{failure}).Resolve(t.Context(), false)
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
