package image

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestLayersArriveTogether(t *testing.T) {
	reg := newTestRegistry(t)
	var layers [][]byte
	for range 2 * maxPullLayers {
		layers = append(layers, noise(t, 1000))
	}
	reg.push("app", imageOf(t, layers...))
	var blobs atomic.Int64
	together := make(chan struct{})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			layer := blobs.Add(1) - 1 // the configuration comes first
			if layer == maxPullLayers {
				close(together)
			}
			if layer > 0 {
				select {
				case <-together:
				case <-r.Context().Done():
				}
			}
		}
		reg.inner.ServeHTTP(w, r)
	}))
	defer front.Close()
	var last int64
	img, err := newStore(t).Ensure(t.Context(), Request{Ref: front.Listener.Addr().String() + "/app", Progress: func(received, _ int64) {
		if received < last {
			t.Errorf("the progress fell from %d to %d", last, received)
		}
		last = received
	}})
	check(t, err)
	if len(img.Layers) != len(layers) || last != img.Size || blobs.Load() != int64(len(layers))+1 {
		t.Errorf("%d layers and %d of %d bytes after %d requests for blobs", len(img.Layers), last, img.Size, blobs.Load())
	}
}

func TestPullsShareTheExtraLayers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		extra, release := make(chan struct{}, maxExtraLayers), make(chan struct{})
		var begun atomic.Int64
		var pulls sync.WaitGroup
		for _, want := range []int64{maxPullLayers, 2 + maxExtraLayers, 3 + maxExtraLayers} {
			pulls.Go(func() {
				err := inParallel(t.Context(), extra, make([]missingLayer, 24), func(context.Context, int) error {
					begun.Add(1)
					<-release
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
			if begun.Load() != want {
				t.Errorf("%d layers are in flight, want %d", begun.Load(), want)
			}
		}
		close(release)
		pulls.Wait()
		if begun.Load() != 3*24 || len(extra) != 0 {
			t.Errorf("%d layers have begun, and %d slots are still taken", begun.Load(), len(extra))
		}
	})
}

func TestAFailedLayerCancelsOnlyThoseAbove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		extra := make(chan struct{}, maxExtraLayers)
		outcomes := []byte("--------")
		err := inParallel(t.Context(), extra, make([]missingLayer, len(outcomes)), func(ctx context.Context, i int) error {
			select {
			case <-ctx.Done():
				outcomes[i] = 'c'
				return ctx.Err()
			case <-time.After([]time.Duration{3, 2, 3, 1, 9, 9, 9, 9}[i]):
			}
			outcomes[i] = 'e'
			switch i {
			case 1:
				return io.ErrUnexpectedEOF
			case 3:
				panic("a fault of the unpacker")
			}
			return nil
		})
		if !errors.Is(err, io.ErrUnexpectedEOF) || string(outcomes) != "eececc--" || len(extra) != 0 {
			t.Errorf("error %v, outcomes %s, %d slots still taken", err, outcomes, len(extra))
		}
	})
}

func TestATightDiskGetsOneLayerAtATime(t *testing.T) {
	top := mount(t, "tmpfs", "size=4m")
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(top)
		check(t, err)
		st, err := s.stage()
		check(t, err)
		defer st.close()
		var layers []missingLayer
		for range 5 { // each would be saved beside its files, which fits for only one
			data := noise(t, 600<<10)
			fetch := func(context.Context, int64) io.ReadCloser {
				time.Sleep(time.Second)
				if len(s.extraLayers) > 0 {
					t.Error("several layers are in flight")
				}
				return io.NopCloser(strings.NewReader(string(data)))
			}
			digest := digestBytes(data)
			layers = append(layers, missingLayer{layerSource{digest: digest, size: int64(len(data)), fetch: fetch}, digest})
		}
		_, err = st.downloadLayers(s.newBudget(t.Context()), layers, s.extraLayers, nil)
		check(t, err)
	})
}

func TestAFullDiskStopsEveryLayerInFlight(t *testing.T) {
	top := mount(t, "tmpfs", "nr_inodes=100")
	s, err := Open(top)
	check(t, err)
	st, err := s.stage()
	check(t, err)
	defer st.close()
	for i := 0; unix.Mkdir(top+"/"+strconv.Itoa(i), 0o700) == nil; i++ {
	}
	b := s.newBudget(t.Context())
	for i := range maxPullLayers {
		if err := b.forLayer(t.Context()).spend(1); !errors.Is(err, ErrNoSpace) {
			t.Errorf("layer %d: error %v, want ErrNoSpace", i, err)
		}
	}
}
