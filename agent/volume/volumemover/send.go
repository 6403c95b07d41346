package volumemover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/network/peerconn"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

const (
	// refreshInterval is how often the copy is brought up to date while the pods may not stop.
	refreshInterval = 30 * time.Second
	// quietRetries is how long a failure to connect goes unreported. The target may be about to listen.
	quietRetries = 2 * time.Second
	// maxFailures is how many errors end a move, not counting those of the connection.
	maxFailures = 3
)

var (
	retryDelay = backoff.Exponential{Base: 50 * time.Millisecond, Limit: 2 * time.Second}
	// connectTimeouts say how long the target may be out of reach. While the pods run, it may reboot.
	connectTimeouts = map[volumemove.Phase]time.Duration{
		volumemove.Planning: 20 * time.Second,
		volumemove.Copying:  10 * time.Minute,
		volumemove.Stopping: 20 * time.Second,
	}
	errUnreachable = errors.New("cannot connect")
)

// sender is the source's side of a move.
type sender struct {
	*worker
	// lostAt is when the first attempt since the last connection failed.
	lostAt time.Time
	// retries counts the attempts since the last finished step, and failures their errors other than the connection's.
	retries  int
	failures int
	warned   bool
}

// send returns nil when the target has verified its copy.
func (w *worker) send(ctx context.Context) error {
	s := &sender{worker: w}
	if w.current().Phase == volumemove.Planning {
		if err := s.measure(ctx); err != nil {
			return err
		}
		if err := s.retry(ctx, s.probe); err != nil {
			return err
		}
		if _, err := w.await(ctx, leftPlanning); err != nil {
			return err
		}
	}
	if w.current().Phase == volumemove.Stopping { // the target may have finished, and then it no longer listens
		if err := s.mark(ctx); err != nil {
			return err
		}
	}
	return s.retry(ctx, s.session)
}

// retry repeats an attempt until it succeeds, or another one is of no use.
func (s *sender) retry(ctx context.Context, attempt func(ctx context.Context, peer string) error) error {
	for {
		err := s.withPeer(ctx, func(move *volumemove.Move) string { return move.TargetKey }, attempt)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if s.lostAt.IsZero() {
			s.lostAt = time.Now()
		}
		if s.givesUp(err) {
			return err
		}
		if time.Since(s.lostAt) >= quietRetries || !isConnectionError(err) {
			s.logger.Debug("the copy of a volume was interrupted, retrying", "error", err)
			s.tell(func(r *volumemove.Report) { r.Problem = err.Error() })
		}
		if !loop.Sleep(ctx, retryDelay.Delay(s.retries)) {
			return ctx.Err()
		}
		s.retries++
	}
}

func isConnectionError(err error) bool {
	return errors.Is(err, errUnreachable) || errors.Is(err, errPeerRestarted) || errors.Is(err, treecopy.ErrConnection)
}

func (s *sender) givesUp(err error) bool {
	switch {
	case isConnectionError(err):
		return time.Since(s.lostAt) >= connectTimeouts[s.current().Phase]
	case errors.Is(err, treecopy.ErrNoSpace), errors.Is(err, treecopy.ErrTooLarge):
		return true
	}
	s.failures++
	return s.failures >= maxFailures
}

// trees returns the directories of the sources. It fails unless each is the one that has the last writes.
func (s *sender) trees() (trees []treecopy.Volume, err error) {
	volumes, err := s.volumes()
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		path, err := s.cfg.Volumes.Find(v)
		if err != nil {
			return nil, err
		}
		trees = append(trees, treecopy.Volume{Name: v.Name, Path: path})
	}
	return trees, nil
}

func (s *sender) measure(ctx context.Context) error {
	trees, err := s.trees()
	if err != nil {
		return err
	}
	var total tree.Usage
	for _, t := range trees {
		used, err := tree.Measure(ctx, t.Path+"/.") // the volume may be a mount point
		if err != nil {
			return err
		}
		total = total.Add(used)
		rereads, err := treecopy.Rereads(t.Path)
		if err != nil {
			return err
		}
		s.note(func(r *volumemove.Report) { r.Rereads = r.Rereads || rereads })
	}
	s.note(func(r *volumemove.Report) { r.Bytes, r.Files = total.Bytes, total.Files })
	return nil
}

// addresses returns the ends of the connection.
func (s *sender) addresses() (source netip.Addr, target netip.AddrPort, err error) {
	move := s.current()
	for _, to := range s.cfg.Addresses(move.To) {
		for _, from := range s.cfg.Addresses(move.From) {
			if from.Is4() == to.Is4() {
				return from, netip.AddrPortFrom(to, s.cfg.Port), nil
			}
		}
	}
	return source, target, fmt.Errorf("nodes %s and %s have no addresses of one IP family", move.From, move.To)
}

func (s *sender) dial(ctx context.Context, peer string) (net.Conn, error) {
	from, to, err := s.addresses()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	conn, err := peerconn.Dial(ctx, from, to, s.key, peer)
	if err != nil {
		return nil, fmt.Errorf("%w to node %s: %w", errUnreachable, s.current().To, err)
	}
	s.lostAt = time.Time{}
	return conn, nil
}

// probe shows that the copy could begin.
func (s *sender) probe(ctx context.Context, peer string) error {
	conn, err := s.dial(ctx, peer)
	if err != nil {
		return err
	}
	conn.Close() // nothing was written
	s.retries = 0
	s.reach(volumemove.Connected)
	return nil
}

// session sends the volumes over one connection, from any state of the target.
func (s *sender) session(ctx context.Context, peer string) error {
	if s.current().Phase == volumemove.Copying { // no pod stops for a copy that is not connected
		s.tell(func(r *volumemove.Report) { r.Step = volumemove.Connected })
	}
	trees, err := s.trees()
	if err != nil {
		return err
	}
	conn, err := s.dial(ctx, peer)
	if err != nil {
		return err
	}
	s.tell(func(r *volumemove.Report) { r.Problem = "" })
	out, err := treecopy.NewSender(conn, treecopy.SendRequest{
		Volumes: trees,
		Dir:     s.cfg.LocalDir,
		Spare:   s.spare,
		Barrier: s.barrier,
		Progress: func(done, total int64) {
			s.note(func(r *volumemove.Report) { r.Done, r.Total = done, total })
		},
	})
	if err != nil {
		return err
	}
	defer out.Close() // Finish has the result
	if err := s.copyAhead(ctx, out); err != nil {
		return err
	}
	if err := s.mark(ctx); err != nil {
		return err
	}
	began := time.Now()
	result, err := out.Finish(ctx)
	if err != nil {
		return err
	}
	s.logger.Info("sent a volume", "files", result.Files, "bytes", result.Bytes, "last_pass", time.Since(began))
	return nil
}

// barrier logs its first failure, which only makes the last pass longer.
func (s *sender) barrier(ctx context.Context) error {
	move := s.current()
	err := s.cfg.Barrier(ctx, move.Namespace, move.Claims())
	if err != nil && ctx.Err() == nil && !s.warned {
		s.warned = true
		s.logger.Warn("cannot pause the pods of a volume, so the last pass may read all its files", "error", err)
	}
	return err
}

// copyAhead keeps the target close to the sources until the pods are told to stop.
func (s *sender) copyAhead(ctx context.Context, out *treecopy.Sender) error {
	for !s.current().BlocksPods() {
		if _, err := out.CopyAhead(ctx); err != nil {
			return err
		}
		s.retries, s.failures = 0, 0
		s.reach(volumemove.CaughtUp)
		soon, cancel := context.WithTimeout(ctx, refreshInterval)
		_, err := s.await(soon, (*volumemove.Move).BlocksPods)
		cancel()
		if err != nil && ctx.Err() != nil {
			return err
		}
	}
	return nil
}

// mark returns when no pod has the sources, and none can get them.
func (s *sender) mark(ctx context.Context) error {
	volumes, err := s.volumes()
	if err != nil {
		return err
	}
	for i, v := range volumes {
		if _, err := s.cfg.Volumes.MarkMoved(ctx, v, s.current().Volumes[i].Target); err != nil {
			return err
		}
	}
	s.reach(volumemove.Marked)
	return nil
}
