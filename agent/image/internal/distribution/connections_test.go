package distribution

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"golang.org/x/sync/errgroup"
)

// limitedRegistry serves 100 bytes a second on each of its connections, and refuses more connections than it allows.
type limitedRegistry struct {
	allowed int64
	refusal int // a status, or 0 for a reset
	// open are the connections in use, and requests all that have arrived.
	open, requests atomic.Int64
}

var layerContent = bytes.Repeat([]byte("0123456789"), 300)

func (l *limitedRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	l.requests.Add(1)
	if l.open.Add(1) > l.allowed {
		l.open.Add(-1)
		if l.refusal == 0 {
			return nil, syscall.ECONNRESET
		}
		return &http.Response{StatusCode: l.refusal, Header: http.Header{}, Body: http.NoBody, Request: r}, nil
	}
	time.Sleep(10 * time.Millisecond)
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Request: r}
	var offset int
	if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &offset); err == nil {
		resp.StatusCode = http.StatusPartialContent
		resp.Header.Set("Content-Range", fmt.Sprintf("bytes %d-", offset))
	}
	resp.Body = &slowBody{registry: l, rest: bytes.NewReader(layerContent[offset:])}
	return resp, nil
}

type slowBody struct {
	registry *limitedRegistry
	rest     io.Reader
}

func (b *slowBody) Read(p []byte) (int, error) {
	time.Sleep(time.Second / 2)
	return b.rest.Read(p[:min(len(p), 50)])
}

func (b *slowBody) Close() error {
	b.registry.open.Add(-1)
	return nil
}

func (l *limitedRegistry) pull(t *testing.T, node *State, image string) error {
	client := node.Client(inMemory(nil).client(node, image, "").repo, "1", authn.AuthConfig{}, l)
	if _, err := client.Resolve(t.Context(), false); err != nil {
		return err
	}
	var layers errgroup.Group
	for i := range layersAtOnce {
		layers.Go(func() error {
			blob := client.Blob(t.Context(), fmt.Sprint(i), 0, int64(len(layerContent)))
			defer blob.Close()
			got, err := io.ReadAll(blob)
			if err == nil && !bytes.Equal(got, layerContent) {
				err = fmt.Errorf("layer %d has other content", i)
			}
			return err
		})
	}
	return layers.Wait()
}

func TestPullsPassALimitOnConnections(t *testing.T) {
	for name, c := range map[string]struct {
		allowed, refusal, pulls, nodes int
	}{
		"three pulls":           {3, 503, 3, 1},
		"three nodes":           {3, 503, 3, 3},
		"more pulls than slots": {1, 503, 4, 1},
		"429":                   {3, 429, 3, 1},
		"resets":                {3, 0, 3, 1},
	} {
		for _, apart := range []time.Duration{0, 5 * time.Second} {
			t.Run(fmt.Sprint(name, "/", apart), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					registry := &limitedRegistry{allowed: int64(c.allowed), refusal: c.refusal}
					nodes := []*State{NewState(), NewState(), NewState()}
					var pulls sync.WaitGroup
					for i := range c.pulls {
						pulls.Go(func() {
							if err := registry.pull(t, nodes[i%c.nodes], fmt.Sprint("image", i)); err != nil {
								t.Errorf("pull %d: %v", i, err)
							}
						})
						time.Sleep(apart)
					}
					pulls.Wait()
				})
			})
		}
	}
}

func TestARegistryThatIsDownFailsAtOnceAndIsUsedInFullLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry, node := &limitedRegistry{refusal: http.StatusServiceUnavailable}, NewState()
		err := registry.pull(t, node, "image")
		if !strings.Contains(fmt.Sprint(err), "503") || registry.requests.Load() != 1+blindRetries {
			t.Fatalf("%v after %d requests", err, registry.requests.Load())
		}
		time.Sleep(crowdedTime + time.Second)
		registry.allowed = layersAtOnce
		time.AfterFunc(5*time.Second, func() {
			if got := registry.open.Load(); got != layersAtOnce {
				t.Errorf("the pull has %d connections", got)
			}
		})
		if err := registry.pull(t, node, "image"); err != nil {
			t.Error(err)
		}
	})
}
