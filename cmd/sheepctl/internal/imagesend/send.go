// Package imagesend imports, exports, lists and removes images through the API: those of a namespace, and an administrator's
// on nodes.
package imagesend

import (
	"context"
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
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// parallel is how many nodes get layers at once.
const parallel = 4

// Upload makes the requests of one command. Only Run needs Archive.
type Upload struct {
	Config      *rest.Config
	Archive     *io.SectionReader
	Out, ErrOut io.Writer // results; progress and failures
	// Stored counts the nodes that have stored the archive.
	Stored atomic.Int32

	firstAbsence atomic.Pointer[time.Time] // when an agent was first found absent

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

func (u *Upload) toNode(ctx context.Context, node string) (imported.Shipped, error) {
	size := u.Archive.Size()
	u.printf(u.ErrOut, "%s: sending %s\n", node, input.FormatSize(size))
	open := func(read *atomic.Int64) io.ReadCloser {
		return io.NopCloser(io.TeeReader(io.NewSectionReader(u.Archive, 0, size), counter{read}))
	}
	body := &payload{contentType: "application/octet-stream", size: size, length: size, open: open}
	return u.store(ctx, node, call{method: http.MethodPost, path: nodePath(node), body: body})
}

// store makes a call that puts images on a node.
func (u *Upload) store(ctx context.Context, node string, c call) (result imported.Shipped, err error) {
	if err = u.request(ctx, node, c, &result); err == nil && len(result.Images) == 0 {
		err = errors.New("the response names no image")
	}
	for _, img := range result.Images {
		if img.Devices > 0 {
			u.printf(u.ErrOut, "%s: %d device nodes skipped: containers get their own /dev\n", node, img.Devices)
		}
	}
	for _, name := range result.Removed {
		u.printf(u.ErrOut, "%s: removed the unused image %s, because the namespace's images are at their limit\n", node, name)
	}
	return result, err
}
