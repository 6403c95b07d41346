package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// StopContainer sends the stop signal, waits for the grace period, then kills.
// It returns when the container has exited; at once (nil) if it had. A second
// call while the first waits can shorten the grace.
func (r *Runtime) StopContainer(ctx context.Context, podUID, name string, grace time.Duration) error {
	p, err := r.get(podUID)
	if err != nil {
		return err
	}
	c, err := p.runs(name)
	if err != nil || c == nil {
		return err
	}
	err = r.stop(ctx, c, name, grace)
	if err == nil || (errors.Is(err, errShimGone) && p.wasKilled()) {
		return nil
	}
	return fmt.Errorf("stop container %s: %w", name, err)
}

// wasKilled reports whether KillPod has ended the pod's containers, and their shim with them.
func (p *pod) wasKilled() bool {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	return p.killed
}

// runs returns the connection to the shim that runs a container; nil: it has ended.
func (p *pod) runs(name string) (*client, error) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	s := p.containers[name]
	switch {
	case s == nil:
		return nil, fmt.Errorf("container %s: %w", name, ErrNotFound)
	case s.State == shim.Exited || len(p.shims) == 0:
		return nil, nil
	}
	return s.link.client, nil
}

// RemovePod stops all containers at once (grace for all of them), then removes
// the pod's processes, mounts, cgroups, directories and logs. Nil for an
// unknown pod (whose logs it removes too). A second call while the first waits
// can shorten the grace.
func (r *Runtime) RemovePod(ctx context.Context, podUID string, grace time.Duration) error {
	if err := checkName("pod UID", podUID); err != nil {
		return err
	}
	defer r.releaseUserNS(podUID)
	p, err := r.get(podUID)
	if errors.Is(err, ErrNotFound) {
		return r.removeLogs(ctx, podUID)
	}
	if err != nil {
		return err
	}
	if err := r.stopPod(ctx, p, grace); err != nil {
		return err
	}
	return r.removeLogs(ctx, podUID)
}

// StopPod is RemovePod without a grace period, and keeps the logs.
func (r *Runtime) StopPod(ctx context.Context, podUID string) error {
	p, err := r.get(podUID)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if p.countAttached(0) > 0 {
		return ErrAttached
	}
	return r.stopPod(ctx, p, 0)
}

// killWait is how long KillPod repeats the signal, for a cgroup without cgroup.kill.
const killWait = 500 * time.Millisecond

// KillPod sends SIGKILL to all processes of a pod, with its shim. It does not wait for those that
// are blocked in the kernel, and works before Recover. The pod needs a new sandbox afterwards.
func (r *Runtime) KillPod(ctx context.Context, podUID string) error {
	if err := checkName("pod UID", podUID); err != nil {
		return err
	}
	r.mu.Lock()
	if p := r.pods[podUID]; p != nil {
		p.killed = true
	}
	r.mu.Unlock()
	g := r.rootOf(podUID, r.root).Child(groupPrefix + podUID)
	delete(g.V1, cgroup.HugeTLB) // not every pod has it
	if !g.Exists() {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, killWait)
	defer cancel()
	if err := g.Kill(limited); err != nil && !errors.Is(err, context.DeadlineExceeded) && g.Exists() {
		return err
	}
	return ctx.Err()
}

// stopPod is RemovePod without the removal of logs.
func (r *Runtime) stopPod(ctx context.Context, p *pod, grace time.Duration) error {
	r.mu.Lock()
	p.removing = true
	running := map[string]*client{}
	for n, s := range p.containers {
		if s.State != shim.Exited && len(p.shims) > 0 {
			running[n] = s.link.client
		}
	}
	r.mu.Unlock()
	if len(running) > 0 {
		var wg sync.WaitGroup
		for n, c := range running {
			wg.Go(func() {
				if err := r.stop(ctx, c, n, grace); err != nil {
					r.log.Debug("stop before removal", "pod", p.uid(), "container", n, "error", err) // killed below
				}
			})
		}
		wg.Wait()
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("remove pod: %w", err) // it stays listed; call again
		}
	}
	if err := p.take(ctx); err != nil {
		return fmt.Errorf("remove pod: %w", err)
	}
	defer p.release()
	if err := p.destroy(ctx); err != nil {
		return fmt.Errorf("remove pod: %w", err)
	}
	r.forget(p)
	return nil
}

// destroy ends the shims and removes all of the pod but its logs. The pod's
// turn must be held. It can be called again after an error.
func (p *pod) destroy(ctx context.Context) error {
	p.r.mu.Lock()
	shims := p.shims
	p.shims = nil
	p.r.mu.Unlock()
	for _, l := range slices.Backward(shims) {
		// A shim that is asked to shut down undoes its own mounts. What it leaves is
		// undone below.
		if _, err := l.client.callWithin(ctx, p.r.silenceTimeout(), shim.TypeShutdown, struct{}{}); err != nil && !errors.Is(err, errShimGone) {
			p.r.log.Warn("a shim did not shut down", "pod", p.uid(), "error", err)
		}
		if err := ignoreClosed(l.client.Close()); err != nil {
			p.r.log.Debug("close connection to shim", "pod", p.uid(), "error", err)
		}
	}
	if g := p.group(); g.Exists() {
		if err := g.Kill(ctx); err != nil {
			return err
		}
		for _, l := range shims {
			select {
			case <-l.process.done:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := p.r.timeCgroup("destroy", g.Remove); err != nil {
			return err
		}
	}
	// A new pod has no directory, and the mount table grows with the other pods.
	if _, err := os.Lstat(p.dir()); !errors.Is(err, os.ErrNotExist) {
		if err := mounts.Detach(p.dir()); err != nil {
			return err
		}
	}
	// The intent goes last: while it is there, a new agent cleans up.
	if err := p.r.discard(ctx, p.r.layerDir(p.uid())); err != nil {
		return err
	}
	return tree.Remove(ctx, p.dir())
}

// discard takes away a layer that a container has written.
func (r *Runtime) discard(ctx context.Context, layer string) error {
	return tree.Discard(ctx, r.log, layer, r.layersDir())
}

// Sweep removes layers that could not be removed, or not soon, when their
// containers had ended. Call it now and then.
func (r *Runtime) Sweep(ctx context.Context) error { return tree.Sweep(ctx, r.layersDir()) }

// logDirs finds the log directories of a pod; names of pods can differ, the UID cannot.
func (r *Runtime) logDirs() (map[string]string, error) {
	entries, err := os.ReadDir(r.logsDir())
	if err != nil {
		return nil, ignoreMissing(err)
	}
	out := make(map[string]string, len(entries))
	for _, e := range entries {
		if pod, uid, found := strings.CutLast(e.Name(), "_"); found && pod != "" && e.IsDir() {
			out[filepath.Join(r.logsDir(), e.Name())] = uid
		}
	}
	return out, nil
}

func (r *Runtime) removeLogs(ctx context.Context, podUID string) error {
	dirs, err := r.logDirs()
	if err != nil {
		return fmt.Errorf("remove logs: %w", err)
	}
	for dir, uid := range dirs {
		if uid == podUID && !r.moveLogs(uid, dir) {
			if err := tree.Remove(ctx, dir); err != nil {
				return fmt.Errorf("remove logs: %w", err)
			}
		}
	}
	r.keptLogs.Delete(podUID)
	return nil
}

// LoggedPods returns the UIDs of all pods that have logs here, whether the pods do or not: the
// logs of those that ran before a restart of the machine are kept.
func (r *Runtime) LoggedPods() ([]string, error) {
	dirs, err := r.logDirs()
	if err != nil {
		return nil, fmt.Errorf("list logs: %w", err)
	}
	return slices.Collect(maps.Values(dirs)), nil
}
