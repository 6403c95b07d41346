package image

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), password) {
		t.Fatalf("error %v, want %q", err, text)
	}
}

// noise is a layer that does not compress.
func noise(t *testing.T, size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return tarOf(t, file("noise", string(data)))
}

// testRegistry is a registry on loopback that logs requests. front, if set, handles them instead.
type testRegistry struct {
	t     *testing.T
	host  string
	inner http.Handler

	mu       sync.Mutex
	front    http.HandlerFunc
	requests string
}

func newTestRegistry(t *testing.T) *testRegistry {
	requireRoot(t)
	reg := &testRegistry{t: t, inner: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reg.mu.Lock()
		defer reg.mu.Unlock()
		reg.requests += strings.TrimSpace(fmt.Sprintln(r.Method, r.URL, r.Header.Get("Range"), r.Header.Get("Authorization"))) + "\n"
		if reg.front != nil {
			reg.front(w, r)
		} else {
			reg.inner.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(srv.Close)
	reg.host = srv.Listener.Addr().String()
	return reg
}

// reset sets front, and returns the requests since the last call.
func (reg *testRegistry) reset(front http.HandlerFunc) (requests string) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	requests, reg.requests, reg.front = reg.requests, "", front
	return requests
}

// push stores an image behind an index, and returns its reference.
func (reg *testRegistry) push(repo string, img v1.Image) string {
	ref, err := name.ParseReference(reg.host + "/" + repo + ":latest")
	check(reg.t, err)
	check(reg.t, remote.WriteIndex(ref, mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: runtime.GOARCH}}})))
	reg.reset(nil)
	return ref.String()
}

func pullAlways(t *testing.T, s *Store, ref string) error {
	_, err := s.Ensure(t.Context(), Request{Ref: ref, Policy: PullAlways, Namespace: "a"})
	return err
}

func reopen(t *testing.T, s *Store) *Store {
	s, err := New(s.cfg)
	check(t, err)
	return s
}

func TestCachedTagNeedsOnlyHead(t *testing.T) {
	reg, s := newTestRegistry(t), newStore(t)
	ref := reg.push("app", imageOf(t, noise(t, 1)))
	check(t, pullAlways(t, s, ref))
	check(t, s.refs.update(func(t *table) error { // as earlier versions wrote it
		rec := t.Refs[ref]
		rec.Index, rec.Pulled = "", false
		t.Refs[ref] = rec
		return nil
	}))
	check(t, pullAlways(t, s, ref))
	reg.reset(nil)
	for range 5 {
		check(t, pullAlways(t, reopen(t, s), ref))
	}
	const head = "HEAD /v2/app/manifests/latest\n"
	if got := reg.reset(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			w.WriteHeader(http.StatusMethodNotAllowed)
			return
		}
		reg.inner.ServeHTTP(w, r)
	}); got != strings.Repeat(head, 5) {
		t.Errorf("requests:\n%s", got)
	}
	check(t, pullAlways(t, s, ref))
	if got := reg.reset(nil); got != head+"GET /v2/app/manifests/latest\n" {
		t.Errorf("requests without HEAD:\n%s", got)
	}
}

func TestPinnedDigestIsVerified(t *testing.T) {
	reg := newTestRegistry(t)
	reg.push("app", imageOf(t, noise(t, 1)))
	reg.reset(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = "/v2/app/manifests/latest"
		reg.inner.ServeHTTP(w, r)
	})
	s := newStore(t)
	for _, ref := range []string{"/app@" + digestBytes(nil), "/app"} { // by the pod, by the index
		wantError(t, pullAlways(t, s, reg.host+ref), ErrDigest.Error())
	}
}

// cutWriter breaks the connection after some bytes.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	if w.left -= n; w.left == 0 {
		w.ResponseWriter.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}
	return n, err
}

func TestBrokenDownloadResumes(t *testing.T) {
	reg := newTestRegistry(t)
	img := imageOf(t, noise(t, 1000), noise(t, 250_000))
	ref := reg.push("app", img)
	m, err := img.Manifest()
	check(t, err)
	first, second := m.Layers[0].Digest.Hex, m.Layers[1].Digest.Hex
	blob := httptest.NewRecorder()
	reg.inner.ServeHTTP(blob, httptest.NewRequest("GET", "/v2/app/blobs/sha256:"+second, nil))
	for _, c := range []struct {
		script   string // for the second layer: cut, down, ignore Range, wrong bytes, limit the rate; then whole
		restart  bool
		failures int
		ranges   string
	}{
		{"cc", false, 0, ",100000,200000"},
		{"ci", false, 0, ",100000"},
		{"cl", false, 0, ",100000,100000"},
		{"cdddc", false, 1, ",100000,100000,100000,100000,200000"},
		{"cddd", true, 1, ",100000,100000,100000,100000"},
		{"cdddw", false, 2, ",100000,100000,100000,100000,"},
	} {
		var ranges []string
		reg.reset(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasSuffix(r.URL.Path, second) {
				reg.inner.ServeHTTP(w, r)
				return
			}
			data, step := blob.Body.Bytes(), (c.script + ".")[min(len(ranges), len(c.script))]
			ranges = append(ranges, strings.TrimSuffix(strings.TrimPrefix(r.Header.Get("Range"), "bytes="), "-"))
			switch step {
			case 'c':
				w = &cutWriter{w, 100_000}
			case 'i':
				r.Header.Del("Range")
			case 'w':
				data = make([]byte, len(data))
			case 'd', 'l':
				w.Header().Set("Retry-After", "0")
				w.WriteHeader(map[byte]int{'d': 502, 'l': 429}[step])
				return
			}
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
		})
		s := newStore(t)
		for i := range c.failures {
			if err := pullAlways(t, s, ref); err == nil || i == 0 && errors.Is(err, ErrArchive) {
				t.Fatalf("%s: error %v", c.script, err)
			}
			check(t, s.Sweep(t.Context()))
			if c.restart {
				s = reopen(t, s)
			}
		}
		var progress [2]int64
		got, err := s.Ensure(t.Context(), Request{Ref: ref, Progress: func(received, total int64) { progress = [2]int64{received, total} }})
		check(t, err)
		requests := reg.reset(nil)
		if strings.Join(ranges, ",") != c.ranges || strings.Count(requests, first) != 1 || !c.restart && strings.Count(requests, "GET /v2/app/manifests") != 2 {
			t.Errorf("%s: requests:\n%s", c.script, requests)
		}
		if left, err := os.ReadDir(filepath.Join(s.cfg.Dir, "downloads")); err != nil || len(left) > 0 || progress != [2]int64{got.Size, got.Size} {
			t.Errorf("%s: left %v, %v; progress %v", c.script, left, err, progress)
		}
	}
}

func TestAbandonedDownloadExpires(t *testing.T) {
	s := newStore(t)
	dir := filepath.Join(s.cfg.Dir, "downloads", "key")
	check(t, errors.Join(os.MkdirAll(dir+"/layer", 0o700), os.Chtimes(dir, stamp, stamp)))
	active, err := s.lockDownload(dir)
	check(t, errors.Join(err, s.Sweep(t.Context())))
	_, err = os.Stat(dir + "/layer")
	check(t, errors.Join(err, active.lock.Close(), s.Sweep(t.Context())))
	if left := contents(t, s); strings.Contains(left, "key") || strings.Contains(left, "trash") {
		t.Errorf("left:\n%s", left)
	}
}

func TestSizeLimitHoldsAcrossAttempts(t *testing.T) {
	reg := newTestRegistry(t)
	ref := reg.push("app", imageOf(t, noise(t, 100_000), noise(t, 100_000), noise(t, 100_000)))
	s := newStore(t)
	s.cfg.MaxImageBytes = 500_000 // a layer costs three times its size
	for range 4 {
		wantError(t, pullAlways(t, s, ref), "more than 500000 bytes")
	}
	s.cfg.MaxImageBytes *= 2
	check(t, pullAlways(t, s, ref))
}

func TestSizeLimitHoldsForAResumedBlob(t *testing.T) {
	s := newStore(t)
	s.cfg.MaxImageBytes = 100_000
	st, err := s.stage()
	check(t, err)
	defer st.close()
	l := layerSource{digest: digestBytes(nil), fetch: func(context.Context, int64) io.ReadCloser { return io.NopCloser(rand.Reader) }}
	spool := filepath.Join(st.dir, "blob-"+hexOf(l.digest))
	check(t, os.WriteFile(spool, []byte("begun"), 0o600))
	for range 3 {
		_, err := st.downloadLayer(s.newBudget(t.Context()), l, l.digest, func(int64) {})
		wantError(t, err, "more than 100000 bytes")
	}
	info, err := os.Stat(spool)
	check(t, err)
	if info.Size() > s.cfg.MaxImageBytes {
		t.Errorf("%d bytes are kept", info.Size())
	}
}
