package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

var (
	errSilent   = errors.New("no response to pings")
	errStranger = errors.New("another server responds at its address")
	errMute     = errors.New("this server has stepped down")
)

// watch keeps asking one peer whether it is there, over one connection after
// another, until ctx ends.
func (d *detector) watch(ctx context.Context, p *peer) {
	t := &d.node.timing
	for wait := time.Duration(0); ctx.Err() == nil && !d.muted(); {
		begun := time.Now()
		answered, err := d.converse(ctx, p)
		if ctx.Err() != nil {
			return
		}
		d.lost(p, err)
		// After a conversation, connect again at once, and then once more: a server
		// that is about to stop still accepts a connection, and then resets it.
		switch {
		case answered && time.Since(begun) > t.Ping:
			wait = 0
			continue
		case wait == 0:
			wait = t.Ping / 16
		default:
			wait = min(2*wait, 2*t.Ping)
		}
		if errors.Is(err, syscall.ECONNREFUSED) {
			wait = 2 * t.Ping
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// lost sets the peer's state after a connection has ended or could not be opened.
func (d *detector) lost(p *peer, err error) {
	refused := errors.Is(err, syscall.ECONNREFUSED)
	d.mu.Lock()
	was, quiet := p.state, time.Since(p.heard)
	if p.refused != refused {
		p.refused = refused
		d.changedLocked()
	}
	d.mu.Unlock()
	switch {
	case was == peerUnknown:
	case refused:
		d.set(p, peerDead, err.Error())
	case was == peerDead:
	case was != peerUp && quiet >= d.node.timing.Silence, errors.Is(err, errSilent):
		d.set(p, peerSilent, err.Error())
	case was == peerUp:
		d.set(p, peerDoubted, err.Error())
	}
}

// converse opens a connection and sends pings on it until it breaks or the peer
// has been silent for too long. It reports whether the peer ever answered.
func (d *detector) converse(ctx context.Context, p *peer) (answered bool, err error) {
	opening, cancel := context.WithTimeout(ctx, d.patience(p))
	defer cancel()
	conn, err := d.node.cfg.DialLink(opening, string(p.address))
	if err != nil {
		return false, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // ends what waits on it
	defer stop()
	defer conn.Close() //nolint:errcheck // it is being thrown away
	if deadline, ok := opening.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return false, err
		}
	}
	in, err := upgradeTo(conn, string(p.address)+wire.LinkWatch, wire.WatchProtocol)
	if err != nil {
		return false, err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return false, err
	}
	broken := make(chan error, 1)
	first, ended := make(chan struct{}), make(chan struct{})
	if !d.node.tasks.run(func() {
		defer close(ended)
		broken <- d.readAnswers(p, in, first)
	}) {
		return false, ErrStopped
	}
	err = d.ping(ctx, p, conn, broken)
	_ = conn.Close() // ends the reader: none of its answers may come after this conclusion
	<-ended
	select {
	case <-first:
		return true, err
	default:
		return false, fmt.Errorf("before the first response: %w", err)
	}
}

// leaderSince is the peer that says it leads, in the given term or a later one, and its
// term. If several say so, it is the one with the latest term; if none does, it is
// empty.
func (d *detector) leaderSince(term uint64) (leader raft.ServerID, its uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, p := range d.peers {
		r := p.report
		if r == nil || p.state != peerUp || time.Since(p.reported) >= d.node.timing.Silence {
			continue
		}
		if raft.RaftState(r.State) == raft.Leader && r.Term >= term {
			leader, term = id, r.Term
		}
	}
	return leader, term
}

// patience is how long opening a connection may take. For a peer that still counts as
// there, it ends when the peer would count as silent.
func (d *detector) patience(p *peer) time.Duration {
	t := &d.node.timing
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.state == peerUp || p.state == peerDoubted {
		return max(t.Silence-time.Since(p.heard), t.Ping)
	}
	return max(t.Transport/2, t.Silence)
}

// ping asks until the connection is broken or silent.
func (d *detector) ping(ctx context.Context, p *peer, conn net.Conn, broken <-chan error) error {
	t := &d.node.timing
	last := time.Now()
	begun := last
	padding := padder{interval: t.Round}
	for {
		if d.muted() {
			return errMute
		}
		if err := conn.SetWriteDeadline(time.Now().Add(t.Silence)); err != nil {
			return err
		}
		report := d.report()
		report.Padding = padding.next(time.Now(), d.node.raft.LastIndex())
		if err := writeReport(conn, report); err != nil {
			return fmt.Errorf("send ping: %w", err)
		}
		wait := d.pace(p)
		select {
		case <-time.After(wait):
		case <-p.ping:
		case err := <-broken:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
		now := time.Now()
		if late := now.Sub(last) - wait; late > t.Silence/2 {
			d.excuse(late)
		}
		last = now
		d.mu.Lock()
		quiet := now.Sub(p.heard)
		d.mu.Unlock()
		if quiet = min(quiet, now.Sub(begun)); quiet >= t.Silence {
			return fmt.Errorf("%w for %v", errSilent, quiet.Round(time.Millisecond))
		}
	}
}

// pace is how long to wait before the next ping. Nothing is as urgent as the silence of
// the leader, so the other servers are asked half as often while all is well, and everybody
// more often while it is not.
func (d *detector) pace(p *peer) time.Duration {
	t := &d.node.timing
	leader := d.node.leadership.Load().leader
	d.mu.Lock()
	defer d.mu.Unlock()
	every := 2 * t.Ping
	switch {
	case leader == "" || d.losing || p.state != peerUp || time.Since(p.heard) >= t.Silence/2:
		every = t.Ping / 2
	case leader == p.id:
		every = t.Ping
	}
	return untilNext(time.Now(), every)
}

// untilNext is how long it is until the next multiple of a period, by the wall clock. All
// servers send their pings at these moments: to wake up costs an idle server more than to
// ask and to answer. A clock that is wrong or jumps only spreads the pings.
func untilNext(now time.Time, every time.Duration) time.Duration {
	return every - time.Duration(now.UnixNano())%every
}

// readAnswers reads until the connection ends. first is closed by the first answer.
func (d *detector) readAnswers(p *peer, in io.Reader, first chan struct{}) error {
	for once := true; ; once = false {
		r, err := readReport(in)
		if err != nil {
			return fmt.Errorf("wait for response: %w", err)
		}
		if r.ID != string(p.id) {
			return fmt.Errorf("%w: %s", errStranger, r.ID)
		}
		d.answered(p, r)
		if once {
			close(first)
		}
	}
}

// upgradeTo switches a link to another protocol. target is the address and the path.
func upgradeTo(conn net.Conn, target, protocol string) (io.Reader, error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+target, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	if err := req.Write(conn); err != nil {
		return nil, fmt.Errorf("upgrade to %s: %w", protocol, err)
	}
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, req)
	if err != nil {
		return nil, fmt.Errorf("upgrade to %s: %w", protocol, err)
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, errors.Join(fmt.Errorf("upgrade to %s: %s", protocol, resp.Status), resp.Body.Close())
	}
	return in, nil
}

// acceptUpgrade is the response that upgradeTo waits for.
func acceptUpgrade(conn net.Conn, protocol string) error {
	_, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+protocol+"\r\n\r\n")
	return err
}

// watch answers each of a peer's reports with one of this server's.
func (s *linkServer) watch(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != wire.WatchProtocol {
		http.Error(w, "this is for "+wire.WatchProtocol, http.StatusUpgradeRequired)
		return
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "cannot upgrade: "+err.Error(), http.StatusHTTPVersionNotSupported)
		return
	}
	defer conn.Close() //nolint:errcheck // its end is the end of the conversation
	if err := s.answerReports(conn, buffered.Reader); err != nil {
		s.node.logger.Debug("a peer's watch ended", "remote", conn.RemoteAddr(), "reason", err)
	}
}

func (s *linkServer) answerReports(conn net.Conn, in io.Reader) error {
	n := s.node
	if err := conn.SetDeadline(time.Now().Add(n.timing.Transport)); err != nil {
		return err
	}
	if err := acceptUpgrade(conn, wire.WatchProtocol); err != nil {
		return err
	}
	for n.ctx.Err() == nil {
		// The other side gives up long before that.
		if err := conn.SetDeadline(time.Now().Add(max(n.timing.Transport, 4*n.timing.Silence))); err != nil {
			return err
		}
		report, err := readReport(in)
		if err != nil {
			return err
		}
		if n.detector.muted() {
			return errMute
		}
		n.detector.learn(report)
		response := n.detector.report()
		response.Padding = min(report.Padding, jumboPacket)
		if err := writeReport(conn, response); err != nil {
			return err
		}
	}
	return ErrStopped
}

// writeReport writes a report in one piece.
func writeReport(w io.Writer, r *wire.WatchReport) error {
	body := wire.EncodeWatchReport(r)
	if len(body) > wire.MaxReport {
		return fmt.Errorf("report of %d bytes", len(body))
	}
	frame := binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(body)), uint16(len(body)))
	_, err := w.Write(append(frame, body...))
	return err
}

func readReport(r io.Reader) (*wire.WatchReport, error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint16(size[:]))
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, err
	}
	return wire.DecodeWatchReport(body)
}
