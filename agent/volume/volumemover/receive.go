package volumemover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/network/peerconn"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// receive is the target's side of a move. It returns nil when the volumes are at their paths.
func (w *worker) receive(ctx context.Context) error {
	volumes, err := w.volumes()
	if err != nil {
		return err
	}
	verified, err := w.cfg.Volumes.IsVerified(volumes[0])
	if err != nil {
		return err
	}
	if !verified {
		if err := w.awaitCopy(ctx); err != nil {
			return err
		}
		if err := w.cfg.Volumes.MarkVerified(volumes[0]); err != nil {
			return err
		}
	}
	for _, v := range volumes {
		if err := w.cfg.Volumes.Arrive(v); err != nil {
			return err
		}
	}
	w.reach(volumemove.Verified)
	return nil
}

func (w *worker) spare() (tree.Usage, error) { return disks.Spare(w.cfg.LocalDir, diskspace.Copy) }

// awaitCopy returns nil when the source has sent its last pass, and the copy is verified.
func (w *worker) awaitCopy(ctx context.Context) error {
	spare, err := w.spare()
	if err != nil {
		return err
	}
	spare = spare.Add(disks.OrUnowned(w.cfg.Disks).Reclaimable(ctx, w.cfg.LocalDir))
	w.note(func(r *volumemove.Report) { r.Bytes, r.Files = spare.Bytes, spare.Files })
	w.reach(volumemove.Listening)
	for {
		err := w.withPeer(ctx, func(move *volumemove.Move) string { return move.SourceKey }, w.serve)
		if !errors.Is(err, errPeerRestarted) {
			return err
		}
	}
}

// serve takes the connections of one run of the source's agent.
func (w *worker) serve(ctx context.Context, peer string) error {
	everywhere := netip.AddrPortFrom(netip.Addr{}, w.cfg.Port) // a node behind NAT lacks its own address
	listener, err := peerconn.Listen(everywhere, w.key, peer)
	if err != nil {
		return err
	}
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	failures := 0 // Serve runs one call at a time
	err = listener.Serve(ctx, func(ctx context.Context, conn net.Conn) error {
		err := w.copyFrom(ctx, conn)
		switch {
		case err == nil, ctx.Err() != nil, errors.Is(err, treecopy.ErrConnection):
		case errors.Is(err, treecopy.ErrNoSpace):
			giveUp(fmt.Errorf("in %s: %w", w.cfg.LocalDir, err))
		default:
			w.logger.Warn("cannot receive a volume", "error", err)
			if failures++; failures > maxFailures { // the source may have seen only broken connections
				giveUp(err)
			}
		}
		return err
	})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// copyFrom writes nothing for a plan. The source then only tests the connection.
func (w *worker) copyFrom(ctx context.Context, conn net.Conn) error {
	defer conn.Close() // Receive has the result
	move, err := w.await(ctx, leftPlanning)
	if err != nil {
		return err
	}
	volumes, err := w.volumes()
	if err != nil {
		return err
	}
	request := treecopy.ReceiveRequest{Dir: w.cfg.LocalDir, Spare: w.spare}
	rest := tree.Usage{Bytes: move.Bytes, Files: move.Files}
	for i, v := range volumes {
		path, err := w.cfg.Volumes.Incoming(v)
		if err != nil {
			return err
		}
		arrived, err := tree.Measure(ctx, path)
		if err != nil {
			arrived = rest // nothing is erased on a guess
		}
		rest = tree.Usage{Bytes: max(rest.Bytes-arrived.Bytes, 0), Files: max(rest.Files-arrived.Files, 0)}
		request.Volumes = append(request.Volumes, treecopy.Volume{Name: move.Volumes[i].Source, Path: path})
	}
	// The sizes are estimates, so only Receive refuses what does not fit.
	if err := disks.OrUnowned(w.cfg.Disks).Ask(ctx, w.cfg.LocalDir, diskspace.Request{Purpose: diskspace.Copy, Size: rest}); err != nil {
		w.logger.Warn("cannot make room for a volume", "error", err)
	}
	return treecopy.Receive(ctx, conn, request)
}
