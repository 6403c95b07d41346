package image

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
)

const password = "hunter2-do-not-print"

// privateRegistry serves one image to alice alone, and returns its reference.
func privateRegistry(t *testing.T) string {
	t.Helper()
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, pass, _ := r.BasicAuth(); user != "alice" || pass != password {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			http.Error(w, "who are you", http.StatusUnauthorized)
			return
		}
		inner.ServeHTTP(w, r)
	}))
	t.Cleanup(srv.Close)
	ref, err := name.ParseReference(strings.TrimPrefix(srv.URL, "http://") + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	img := imageOf(t, tarOf(t, file("f", "secret")))
	if err := remote.Write(ref, img, remote.WithAuth(&authn.Basic{Username: "alice", Password: password})); err != nil {
		t.Fatal(err)
	}
	return ref.String()
}

func keyring(t *testing.T, configs ...string) Keyring {
	t.Helper()
	var k Keyring
	for _, c := range configs {
		if err := k.Add([]byte(c)); err != nil {
			t.Fatal(err)
		}
	}
	return k
}

func dockerConfig(location, user, pass string) string {
	return fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, location, base64.StdEncoding.EncodeToString([]byte(user+":"+pass)))
}

func TestPrivateImageIsForThoseWhoMayPullIt(t *testing.T) {
	requireRoot(t)
	ref := privateRegistry(t)
	host, _, _ := strings.Cut(ref, "/")
	good := keyring(t, dockerConfig(host, "alice", password))
	// The more specific credentials are tried first, and do not end the attempt.
	both := keyring(t, dockerConfig("http://"+host+"/v2/", "alice", password), dockerConfig(host+"/team", "alice", "wrong-"+password))
	s := newStore(t)
	steps := []struct {
		namespace string
		policy    PullPolicy
		keys      Keyring
		want      string // of the error
	}{
		{"a", PullIfNotPresent, Keyring{}, "imagePullSecrets"},
		{"a", PullIfNotPresent, keyring(t, dockerConfig(host, "alice", "wrong-"+password)), "401"},
		{"a", PullIfNotPresent, good, ""},
		{"a", PullIfNotPresent, Keyring{}, ""},
		{"a", PullNever, Keyring{}, ""},
		{"a", PullAlways, Keyring{}, "401"},
		{"b", PullIfNotPresent, Keyring{}, "imagePullSecrets"},
		{"b", PullAlways, Keyring{}, "imagePullSecrets"},
		{"b", PullNever, good, ErrNotYours.Error()},
		{"b", PullIfNotPresent, both, ""},
		{"b", PullNever, Keyring{}, ""},
		{"a", PullNever, Keyring{}, ""},
	}
	for i, step := range steps {
		img, err := s.Ensure(t.Context(), Request{Ref: ref, Policy: step.policy, Namespace: step.namespace, Keys: step.keys})
		if (err == nil) != (step.want == "") || err != nil && !strings.Contains(err.Error(), step.want) {
			t.Errorf("step %d: %v, %v; want error with %q", i, img, err, step.want)
		}
		if text := fmt.Sprintf("%v %+v %#v %s", err, step, step.keys, step.keys); strings.Contains(text, password) ||
			strings.Contains(text, base64.StdEncoding.EncodeToString([]byte("alice"))) {
			t.Errorf("step %d shows the password: %s", i, text)
		}
	}
}

// TestNamingALayerIsNotHavingIt has a registry describe another namespace's private
// image, whose content it does not have.
func TestNamingALayerIsNotHavingIt(t *testing.T) {
	requireRoot(t)
	ref := privateRegistry(t)
	host, _, _ := strings.Cut(ref, "/")
	s := newStore(t)
	if _, err := s.Ensure(t.Context(), Request{Ref: ref, Namespace: "a", Keys: keyring(t, dockerConfig(host, "alice", password))}); err != nil {
		t.Fatal(err)
	}
	img := imageOf(t, tarOf(t, file("f", "secret")))
	layers, err := img.Layers()
	if err != nil {
		t.Fatal(err)
	}
	layer, err := layers[0].Digest()
	if err != nil {
		t.Fatal(err)
	}
	var has atomic.Bool
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, layer.String()) && !has.Load() {
			http.NotFound(w, r)
			return
		}
		inner.ServeHTTP(w, r)
	}))
	defer srv.Close()
	named, err := name.ParseReference(strings.TrimPrefix(srv.URL, "http://") + "/thief:1")
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.Write(named, img); err != nil {
		t.Fatal(err)
	}
	pull := Request{Ref: named.String(), Namespace: "b"}
	if _, err := s.Ensure(t.Context(), pull); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("a private layer that the registry only names: %v, want its 404", err)
	}
	has.Store(true)
	if _, err := s.Ensure(t.Context(), pull); err != nil {
		t.Errorf("a registry that has the layer: %v", err)
	}
}

func TestReclaim(t *testing.T) {
	requireRoot(t)
	srv := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer srv.Close()
	s := newStore(t)
	var used []string
	for _, body := range []string{"used", "unused", "imported"} {
		ref, err := name.ParseReference(strings.TrimPrefix(srv.URL, "http://") + "/" + body + ":1")
		if err != nil {
			t.Fatal(err)
		}
		img := imageOf(t, tarOf(t, file("f", body)))
		if err := remote.Write(ref, img); err != nil {
			t.Fatal(err)
		}
		if body == "imported" {
			if _, err := s.Import(t.Context(), bytes.NewReader(layoutTar(t, ref.String(), img))); err != nil {
				t.Fatal(err)
			}
		}
		got, err := s.Ensure(t.Context(), Request{Ref: ref.String(), Policy: PullAlways})
		if err != nil {
			t.Fatal(err)
		}
		if body == "used" {
			used = got.Layers
		}
	}
	result, err := collectUnused(t.Context(), s, diskspace.PulledImage, func() ([]string, error) { return used, nil })
	n := len(result.Pulled)
	left, listed := s.List()
	if err != nil || listed != nil || n != 1 || len(left) != 2 || !strings.Contains(left[0].Ref, "/imported") || !strings.Contains(left[1].Ref, "/used") {
		t.Errorf("%d images removed, %v; left are %v, %v", n, err, left, listed)
	}
}

func TestKeyringMatches(t *testing.T) {
	for _, c := range []struct {
		location, image string
		want            bool
	}{
		{"https://index.docker.io/v1/", "web", true},
		{"docker.io", "me/web:1", true},
		{"quay.io", "web", false},
		{"quay.io", "quay.io/me/web", true},
		{"quay.io/me", "quay.io/me/web", true},
		{"quay.io/you", "quay.io/me/web", false},
		{"*.example.com", "r.example.com/web", true},
		{"*.example.com", "example.com/web", false},
		{"*.example.com", "a.r.example.com/web", false},
		{"r*.example.com", "r1.example.com/web", true},
		{"r.example.com", "r.example.com:5000/web", false},
		{"r.example.com:5000", "r.example.com:5000/web", true},
		{"r.example.com:5000", "r.example.com/web", false},
		{"[::1]:5000", "[::1]:5000/web", true},
	} {
		ref, err := name.ParseReference(c.image)
		if err != nil {
			t.Fatal(err)
		}
		for _, config := range []string{dockerConfig(c.location, "u", "p"), fmt.Sprintf(`{%q:{"username":"u","password":"p"}}`, c.location)} {
			k := keyring(t, config)
			if got := len(k.find(ref.Context())) == 1; got != c.want {
				t.Errorf("credentials for %s, image %s: match %v, want %v", c.location, c.image, got, c.want)
			}
		}
	}
	for _, bad := range []string{"", "[]", `{"auths":{"r":{"auth":"` + password + `"}}}`, `{"auths":"` + password + `"}`, `{"auths":{"[a":{}}}`} {
		var k Keyring
		if err := k.Add([]byte(bad)); !errors.Is(err, ErrCredentials) || strings.Contains(err.Error(), password) {
			t.Errorf("%s: error %v, want ErrCredentials without content", bad, err)
		}
	}
}

// A registry can send its clients elsewhere, but not to what only this machine
// reaches.
func TestRegistryCannotUseThisMachine(t *testing.T) {
	var asked atomic.Int32
	victim := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		http.Error(w, "the machine's secret", http.StatusTeapot)
	}))
	defer victim.Close()
	port := victim.URL[strings.LastIndexByte(victim.URL, ':'):]
	for title, handler := range map[string]http.HandlerFunc{
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v2/" {
				return
			}
			http.Redirect(w, r, "http://localhost"+port+"/token", http.StatusTemporaryRedirect)
		},
		"token": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://localhost`+port+`/token",service="s"`)
			w.WriteHeader(http.StatusUnauthorized)
		},
	} {
		srv := httptest.NewServer(handler)
		defer srv.Close()
		_, err := newStore(t).Ensure(t.Context(), Request{Ref: strings.TrimPrefix(srv.URL, "http://") + "/x:1", Policy: PullAlways})
		if err == nil || strings.Contains(err.Error(), "secret") || asked.Load() != 0 {
			t.Errorf("%s: error %v after %d requests to this machine", title, err, asked.Load())
		}
	}
	for address, ok := range map[string]bool{
		"169.254.169.254:80": false, "[fe80::1]:443": false, "[::ffff:127.0.0.1]:443": false, "0.0.0.0:443": false,
		"10.0.0.1:443": true, "192.0.2.1:443": true,
	} {
		if err := checkAddress(address, false); (err == nil) != ok {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestEndlessManifestIsRefused(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
		if r.URL.Path != "/v2/" {
			io.WriteString(w, `{"layers":[`)
			for range 2 * maxManifest / 3 {
				io.WriteString(w, "{},")
			}
			io.WriteString(w, "{}]}")
		}
	}))
	defer srv.Close()
	_, err := newStore(t).Ensure(t.Context(), Request{Ref: strings.TrimPrefix(srv.URL, "http://") + "/x:1", Policy: PullAlways})
	if !errors.Is(err, errLongAnswer) {
		t.Fatalf("error %v, want %v", err, errLongAnswer)
	}
}

// trickle is an answer of which a byte comes every 10 seconds, for ever.
type trickle struct{ ctx context.Context }

func (r trickle) Close() error { return nil }
func (r trickle) Read(p []byte) (int, error) {
	select {
	case <-time.After(2 * time.Minute):
		return 1, nil
	case <-r.ctx.Done():
		return 0, r.ctx.Err()
	}
}

func TestSlowRegistryIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		body := newRegistryBody(ctx, cancel, trickle{ctx})
		defer body.Close()
		if _, err := io.Copy(io.Discard, body); err == nil || !strings.Contains(err.Error(), "less than") {
			t.Fatalf("error %v", err)
		}
	})
}

func TestCredentialsNeedTLS(t *testing.T) {
	reg, err := name.NewRegistry("10.1.2.3:5000")
	if err != nil {
		t.Fatal(err)
	}
	req := httptest.NewRequest(http.MethodGet, "http://10.1.2.3:5000/v2/", nil)
	req.Header.Set("Authorization", "Basic "+password)
	err = newRegistryTransport(reg, nil).check(req)
	if err == nil || !strings.Contains(err.Error(), "insecure-registries") || strings.Contains(err.Error(), password) {
		t.Fatalf("error %v", err)
	}
	if !newRegistryTransport(reg, []string{"10.1.2.3:5000"}).mayBePlain("10.1.2.3:5000") {
		t.Error("a registry that was named as insecure is refused")
	}
}
