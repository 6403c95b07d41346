package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// Attach connects to the streams of a running container, from now on, until it has
// ended or ctx does. Of e only the streams and sizes count. Stdin needs a container
// that was started with one.
func (r *Runtime) Attach(ctx context.Context, podUID, container string, e ExecConfig) error {
	p, err := r.get(podUID)
	if err != nil {
		return err
	}
	c, err := p.runningContainer(container)
	if err != nil {
		return err
	}
	if c.link.generation < attachGeneration {
		return fmt.Errorf("container %s was started by an older version and does not support attach; its output is in its log", container)
	}
	p.countAttached(1)
	defer p.countAttached(-1)
	conn, err := dialShim(ctx, c.link.dir)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var stalled time.Duration
	if c.link.generation < drainGeneration {
		e.Stdout, e.Stderr = timedWriter{e.Stdout, &stalled}, timedWriter{e.Stderr, &stalled}
	}
	if err = request(conn, shim.TypeAttach, shim.AttachSpec{Container: container, Stdin: e.Stdin != nil}); err == nil {
		_, err = runStreams(conn, &e)
	}
	if err == nil && stalled > time.Second {
		err = errors.New("the container was started by an older version, which may drop the end of the output for a slow reader")
	}
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("attach to %s: %w", container, err)
	}
	return nil
}

// timedWriter adds up how long writes take. A nil w discards them.
type timedWriter struct {
	w     io.Writer
	total *time.Duration
}

func (t timedWriter) Write(p []byte) (int, error) {
	if t.w == nil {
		return len(p), nil
	}
	defer func(began time.Time) { *t.total += time.Since(began) }(time.Now())
	return t.w.Write(p)
}

// attachGeneration is the first one of shims that one can attach to.
const attachGeneration = 2

// ErrAttached is returned by StopPod while the shim still has output for an attached client.
var ErrAttached = errors.New("a client is still attached")

func (p *pod) countAttached(delta int) (attached int) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	p.attached += delta
	return p.attached
}
