package api

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// A broadcast is a watch that every agent has on the same collection, such as EndpointSlices.
// It can be resumed (wire.AnnotationHistory), and in a large cluster it is batched.
func isBroadcast(id Identity, o listOptions) bool {
	return id.Node != "" && o.AllowWatchBookmarks && o.revision != 0 && o.SendInitialEvents == nil && o.selector.empty()
}

const (
	minBatchedWatchers = 16 // on one server
	batchPerWatcher    = 3 * time.Millisecond
	maxBatchDelay      = time.Second
)

// batchDelay is how long a broadcast waits after a change. Without it, each change would cost a
// write to every agent at once, ahead of all other requests.
// The watchers are spread over a window, and each writes at most once in it; quiet is the time
// since its last write.
func batchDelay(watchers int, quiet time.Duration) time.Duration {
	if watchers < minBatchedWatchers {
		return 0
	}
	window := min(time.Duration(watchers)*batchPerWatcher, maxBatchDelay)
	return max(rand.N(window), window-quiet)
}

// coalesce drops the updates that a later event of the batch supersedes. It reuses the slice.
func coalesce(events []fsm.Event) []fsm.Event {
	superseded := make(map[*fsm.Object]bool, len(events))
	for _, e := range events {
		superseded[e.Prev] = true
	}
	return slices.DeleteFunc(events, func(e fsm.Event) bool { return e.Prev != nil && !e.Deleted && superseded[e.Object] })
}

// checkResume makes sure that a watch which has caught up with this server is not stale.
func (s *Server) checkResume(ctx context.Context, revision uint64) error {
	view, err := s.readView(ctx, 0)
	if err == nil && view.Revision() < revision {
		return apierrors.NewResourceExpired(fmt.Sprintf("resource version %d is newer than the cluster's, %d: list again", revision, view.Revision()))
	}
	return err
}

// historyAt returns the annotations of a broadcast's bookmark; none if the revision is compacted.
func historyAt(store *fsm.Store, revision uint64) map[string]string {
	view, err := store.ViewAt(revision)
	if err != nil {
		return nil
	}
	state := view.Hash().Bytes()
	sum := sha256.Sum256(state[:]) // the difference of two state hashes would be the hash of one object
	return map[string]string{wire.AnnotationHistory: hex.EncodeToString(sum[:12])}
}
