// Package imagesend uploads an image archive to nodes through the API.
package imagesend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	parallel         = 4
	progressInterval = 2 * time.Second
	retryInterval    = time.Second
	// An import is idempotent, so it is repeated after a broken connection and at a busy node.
	attemptsBroken, attemptsBusy = 3, 25
)

// Upload is one archive on its way to nodes.
type Upload struct {
	Config      *rest.Config
	Archive     *io.SectionReader
	Out, ErrOut io.Writer // results; progress and failures
	// Stored counts the nodes that have stored the archive.
	Stored atomic.Int32

	mu       sync.Mutex
	printErr error
}

// Run sends the archive to each node, whatever becomes of the others. It returns nil only if
// every node has stored it.
func (u *Upload) Run(ctx context.Context, nodes []string) error {
	failed := make([]string, len(nodes))
	var group errgroup.Group
	group.SetLimit(parallel)
	for i, node := range nodes {
		group.Go(func() error {
			result, err := u.toNode(ctx, node)
			if err != nil {
				failed[i] = node
				u.printf(u.ErrOut, "%s: failed: %v\n", node, err)
				return err
			}
			u.Stored.Add(1)
			for _, img := range result.Images {
				u.printf(u.Out, "%s: imported %s\n", node, img.Name)
				if img.Devices > 0 {
					u.printf(u.ErrOut, "%s: %d device nodes skipped: containers get their own /dev\n", node, img.Devices)
				}
			}
			return nil
		})
	}
	if group.Wait() != nil {
		failed = slices.DeleteFunc(failed, func(node string) bool { return node == "" })
		return fmt.Errorf("import failed on %d of %d nodes; to repeat it there, use --nodes %s", len(failed), len(nodes), strings.Join(failed, ","))
	}
	return u.printErr
}

func (u *Upload) printf(w io.Writer, format string, args ...any) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, err := fmt.Fprintf(w, format, args...); err != nil {
		u.printErr = err
	}
}

func (u *Upload) toNode(ctx context.Context, node string) (wire.ImageImport, error) {
	// Each node gets its own connection: on a shared one, a stalled node would use up HTTP/2's
	// flow control window. client-go shares none for a configuration with a Proxy.
	config := rest.AddUserAgent(rest.CopyConfig(u.Config), "image-import")
	if config.Proxy == nil {
		config.Proxy = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
	}
	client, clientErr := rest.HTTPClientFor(config)
	server, _, urlErr := rest.DefaultServerUrlFor(config)
	if err := errors.Join(clientErr, urlErr); err != nil {
		return wire.ImageImport{}, err
	}
	u.printf(u.ErrOut, "%s: sending %.1f MB\n", node, float64(u.Archive.Size())/1e6)
	for attempt := 1; ; attempt++ {
		var sent atomic.Int64
		stop := u.showProgress(node, &sent)
		result, attempts, err := u.post(ctx, client, server.JoinPath("api/v1/nodes", node, "images").String(), &sent)
		stop()
		if err == nil || attempt >= attempts {
			return result, err
		}
		u.printf(u.ErrOut, "%s: retrying: %v\n", node, err)
		select {
		case <-time.After(time.Duration(attempt) * retryInterval):
		case <-ctx.Done():
			return result, ctx.Err()
		}
	}
}

// post makes one attempt. With an error it returns how many attempts that kind is worth.
func (u *Upload) post(ctx context.Context, client *http.Client, url string, sent *atomic.Int64) (result wire.ImageImport, attempts int, err error) {
	open := func() io.ReadCloser {
		sent.Store(0)
		return io.NopCloser(io.TeeReader(io.NewSectionReader(u.Archive, 0, u.Archive.Size()), counter{sent}))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, open())
	if err != nil {
		return result, 1, err
	}
	req.ContentLength, req.GetBody = u.Archive.Size(), func() (io.ReadCloser, error) { return open(), nil }
	req.Header.Set("Content-Type", "application/octet-stream")
	req.Close = true
	resp, err := client.Do(req)
	if err != nil {
		return result, attemptsBroken, err
	}
	defer resp.Body.Close()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, 2<<20))
	if resp.StatusCode == http.StatusOK {
		if err = decoder.Decode(&result); err == nil && len(result.Images) == 0 {
			err = errors.New("the response names no image")
		}
		return result, attemptsBroken, err
	}
	var status metav1.Status
	if decoder.Decode(&status) != nil || status.Message == "" {
		status.Message = resp.Status
	}
	switch {
	case resp.StatusCode == http.StatusTooManyRequests:
		attempts = attemptsBusy
	case resp.StatusCode == http.StatusServiceUnavailable:
		attempts = attemptsBroken
	}
	return result, attempts, errors.New(status.Message)
}

type counter struct{ n *atomic.Int64 }

func (c counter) Write(p []byte) (int, error) {
	c.n.Add(int64(len(p)))
	return len(p), nil
}

// showProgress prints whole lines, which suit terminals and logs, at growing intervals.
func (u *Upload) showProgress(node string, sent *atomic.Int64) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait := progressInterval; ; wait = min(wait+wait/4, 5*progressInterval) {
			select {
			case <-done:
				return
			case <-time.After(wait):
			}
			if n, size := sent.Load(), u.Archive.Size(); n < size {
				u.printf(u.ErrOut, "%s: %.1f of %.1f MB (%d%%)\n", node, float64(n)/1e6, float64(size)/1e6, 100*n/size)
			} else {
				u.printf(u.ErrOut, "%s: sent, waiting for the node to unpack it\n", node)
			}
		}
	})
	return func() { close(done); wg.Wait() }
}
