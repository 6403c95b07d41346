package network

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
)

// podLocks is a mutex for each pod UID.
type podLocks struct {
	mu   sync.Mutex
	busy map[string]chan struct{} // pods being added or removed
}

// lock makes the caller the only one to work on a pod.
func (l *podLocks) lock(ctx context.Context, uid string) (func(), error) {
	if uid == "" || uid != filepath.Base(uid) || uid == "." || uid == ".." {
		return nil, fmt.Errorf("pod UID %q is not a plain name", uid)
	}
	for {
		l.mu.Lock()
		wait, taken := l.busy[uid]
		if !taken {
			done := make(chan struct{})
			l.busy[uid] = done
			l.mu.Unlock()
			return func() {
				l.mu.Lock()
				delete(l.busy, uid)
				l.mu.Unlock()
				close(done)
			}, nil
		}
		l.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
