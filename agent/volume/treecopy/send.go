package treecopy

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// failureTimeout is how long either end waits for the receiver's failure to reach the sender.
const failureTimeout = time.Second

// SendRequest describes the sending end of a session.
type SendRequest struct {
	Volumes []Volume
	// Dir is a directory in which a long list of files is kept, in files without names.
	Dir string
	// Spare returns how much more that list may take of Dir's file system. The rest of it stays in memory.
	Spare func() (tree.Usage, error)
	// Barrier pauses the writers for a moment, which ends their system calls in flight. If it is nil or fails,
	// the pass relies on no new ctime, so the next pass reads those files again.
	Barrier func(context.Context) error
	// Progress, if set, gets the bytes that the present pass has read, and an estimate of their total.
	Progress func(done, total int64)
}

// Report describes a session after a pass.
type Report struct {
	// Files and Bytes are the size of the trees. Holes do not count.
	Files, Bytes int64
	// Sent is how many bytes of file contents the session has sent.
	Sent int64
	// LastPass is how long the latest pass took.
	LastPass time.Duration
}

// Sender makes the trees of a [Receive] on another node equal to its own. It is not safe for concurrent use.
//
// The receiver first lists what it has, with the hashes of all blocks. So its trees are the only state that
// outlives a session, and a crash leaves nothing that could be trusted wrongly. Each pass then walks the
// sources, and sends the differences by name: a renamed file is sent again. Of each file that the sender
// reads, the receiver reads every chunk back and compares its hash.
//
// The walks and the receiver's state are sorted rows in scratch files, and a pass is a merge join of both.
// So neither end needs more memory for more files.
//
// After an error the session is over. A new one goes on from what has arrived.
type Sender struct {
	*lister
	request SendRequest
	conn    net.Conn
	stream  *stream
	// ledgers describe the receiver's trees. There are none until the first pass.
	ledgers []*ledger
	report  Report
	ended   error
}

// NewSender opens the trees. It owns conn, also if it fails.
func NewSender(conn net.Conn, r SendRequest) (*Sender, error) {
	l, err := newLister(r.Volumes, r.Dir, r.Spare)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &Sender{lister: l, request: r, conn: conn, stream: newStream(conn)}, nil
}

// Close ends the session.
func (s *Sender) Close() error {
	s.close()
	for _, l := range s.ledgers {
		l.close()
	}
	s.ledgers = nil
	s.conn.Close() // every result was confirmed before, and the peer may have closed first
	return nil
}

// CopyAhead makes passes while the writers run, until the passes get no shorter. It may be called repeatedly.
func (s *Sender) CopyAhead(ctx context.Context) (Report, error) {
	return s.step(ctx, func() error {
		var previous time.Duration
		for range maxPasses {
			read, err := s.livePass(ctx)
			if err != nil {
				return err
			}
			last := s.report.LastPass
			stalled := previous > 0 && last > previous*2/3
			if read == 0 || last < shortPass || stalled {
				break
			}
			previous = last
		}
		// A target that cannot keep some attribute should fail now, and not after the writers have stopped.
		if err := s.stream.send(kindList, nil); err != nil {
			return err
		}
		return s.verify()
	})
}

// Finish makes the last pass. The writers must have stopped for good; it fails with ErrChanged if it sees one.
// Without an error, the receiver's trees equal the sources, and are durable.
func (s *Sender) Finish(ctx context.Context) (Report, error) {
	report, err := s.step(ctx, func() error {
		instant := time.Now()
		if err := awaitTick(instant); err != nil {
			return err
		}
		if err := s.transfer(ctx, &pass{instant: instant, readers: readers()}); err != nil {
			return err
		}
		// Both ends walk again. So the comparison depends on nothing that the session has assumed, and the walk
		// finds a file that was written after the pass had seen it.
		if err := s.stream.send(kindList, nil); err != nil {
			return err
		}
		if err := s.walk(ctx, &pass{instant: instant, readers: readers()}); err != nil {
			return err
		}
		if err := s.verify(); err != nil {
			return err
		}
		err := s.await(kindCommit)
		s.report.LastPass = time.Since(instant)
		return err
	})
	if err == nil {
		s.ended = errors.New("the copy is already finished")
	}
	return report, err
}

// step runs work on the connection, and finds the cause of an error.
func (s *Sender) step(ctx context.Context, work func() error) (Report, error) {
	if s.ended != nil {
		return s.report, s.ended
	}
	defer context.AfterFunc(ctx, func() { s.conn.Close() })()
	err := work()
	switch {
	case err == nil:
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case errors.Is(err, ErrConnection):
		err = s.failureOr(err)
	}
	s.ended = err
	return s.report, err
}

// failureOr returns the failure that the receiver has sent before it closed the connection, or else err.
func (s *Sender) failureOr(err error) error {
	_ = s.conn.SetReadDeadline(time.Now().Add(failureTimeout)) // it fails if the read will
	_, response := s.stream.readResponse()
	if _, ok := errors.AsType[remoteError](response); ok {
		return response
	}
	return err
}

// livePass returns how many bytes it has read. It ends with a sync, which leaves the last pass little to sync.
func (s *Sender) livePass(ctx context.Context) (read int64, err error) {
	start := time.Now()
	p := &pass{settled: start.Add(-s.settleTime)}
	if s.request.Barrier == nil || s.request.Barrier(ctx) != nil {
		p.settled = time.Unix(0, 0)
	}
	if err := s.transfer(ctx, p); err != nil {
		return 0, err
	}
	err = s.await(kindSync)
	s.report.LastPass = time.Since(start)
	return p.read.Load(), err
}

// transfer walks the sources, and sends what differs.
func (s *Sender) transfer(ctx context.Context, p *pass) error {
	if err := s.walk(ctx, p); err != nil {
		return err
	}
	var files, bytes, changedBytes, lostNames int64
	for _, l := range s.listings {
		files += l.files
		bytes += l.bytes
		changedBytes += l.changedBytes
		lostNames += l.lostNames
	}
	s.report.Files, s.report.Bytes = files, max(bytes-p.holes, 0)
	isFirst := s.ledgers == nil
	if isFirst {
		if err := s.greet(); err != nil {
			return err
		}
	}
	u := &update{Sender: s, pass: p, total: min(changedBytes, s.report.Bytes)}
	// After a pass, the receiver has exactly the names of its walk. Removals come first, because they free space.
	if isFirst || lostNames > 0 {
		if err := u.eachTree(ctx, u.pruneTree); err != nil {
			return err
		}
	}
	return u.eachTree(ctx, u.sendTree)
}

// greet begins the session, and learns what the receiver has.
func (s *Sender) greet() error {
	var random [8]byte
	rand.Read(random[:])
	seed := binary.LittleEndian.Uint64(random[:])
	s.useHashes(seed, blockSizeFor(s.report.Bytes))
	hello := s.stream.fields().number(protocolVersion).hash(seed).size(s.blockSize).size(int64(len(s.sources)))
	for _, v := range s.request.Volumes {
		hello = hello.text(v.Name)
	}
	if err := s.stream.send(kindHello, hello); err != nil {
		return err
	}
	for range s.sources {
		known := &inventory{lister: s.lister, ledger: s.newLedger()}
		s.ledgers = append(s.ledgers, known.ledger)
		if err := known.read(s.stream); err != nil {
			return err
		}
	}
	return nil
}

// verify reads the receiver's listings, and compares them with those of the latest walk.
func (s *Sender) verify() error {
	for i, l := range s.listings {
		if err := s.verifyTree(l); err != nil {
			return fmt.Errorf("volume %s: %w", s.request.Volumes[i].Name, err)
		}
	}
	return nil
}

func (s *Sender) verifyTree(l *listing) error {
	err := s.each(l, func(want *listed) error {
		got, err := s.nextRecord()
		switch {
		case err != nil:
			return err
		case got == nil || got.depth != want.depth || got.name != want.name:
			return fmt.Errorf("%w: it has other names at %.200q", ErrMismatch, want.path())
		case got.attributes != want.attributes:
			return fmt.Errorf("%w: %.200q has another owner, mode, time or extended attribute; "+
				"check that the target's file system can store them", ErrMismatch, want.path())
		case *got != want.record:
			return fmt.Errorf("%w: %.200q has another type, size or hard link", ErrMismatch, want.path())
		}
		return nil
	})
	if err != nil {
		return err
	}
	surplus, err := s.nextRecord()
	if surplus != nil {
		return fmt.Errorf("%w: it also has %.200q", ErrMismatch, surplus.name)
	}
	return err
}

// nextRecord returns nil at the end of a listing.
func (s *Sender) nextRecord() (*record, error) {
	f, err := s.stream.readResponse()
	if err != nil {
		return nil, err
	}
	switch f.kind {
	case kindDone:
		return nil, f.end()
	case kindEntry:
		r := f.record()
		if err := f.end(); err != nil {
			return nil, err
		}
		return &r, nil
	}
	return nil, f.invalid()
}

// await sends a request, and waits for its confirmation.
func (s *Sender) await(request kind) error {
	if err := s.stream.send(request, nil); err != nil {
		return err
	}
	f, err := s.stream.readResponse()
	if err != nil {
		return err
	}
	if f.kind != kindDone {
		return f.invalid()
	}
	return f.end()
}
