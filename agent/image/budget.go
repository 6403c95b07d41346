package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// ErrNoSpace is returned when an image would leave the machine without room
// for anything else.
var ErrNoSpace = errors.New("not enough space for images")

const (
	// entryCost is what a file of no size takes on the disk, in bytes.
	entryCost = 4 << 10
	// lookInterval is how many bytes are spent between two looks at the disk.
	lookInterval = 16 << 20
	// stagingBytes is what the directories and records of an arriving image take, in bytes.
	stagingBytes = 256 << 10
)

// budget is what one image may still cost this machine, in bytes. What arrives,
// what it expands to and what is written all count, when it happens: nothing
// that an image declares is relied on. Layers that are in flight together each need their own; see forLayer.
type budget struct {
	ctx    context.Context
	dir    string // on the disk that fills
	disks  disks.Owner
	limit  int64
	pulled bool // any pod can name the source
	// quota, if set, limits what the image occupies on the disk.
	quota *quota
	// survey, if set, extracts the files of an archive.
	survey *survey
	// image is set in the budget of a layer, and has the limit.
	image *budget

	mu        sync.Mutex
	spent     int64
	untilLook int64
	// expected is the size of what is arriving, received is the part that has, and written is what that has taken.
	// Until lookInterval bytes are received, each is expected to take one.
	expected          int64
	received, written atomic.Int64
	// isOpenEnded says that what arrives is not known to be sound, or to fit.
	isOpenEnded bool
	// isDry says that next to nothing is written, so the disk is not asked.
	isDry bool
}

// forLayer returns a budget that spends from b, and also counts what one layer has cost.
// Several may be in use at once, unless there is a quota.
func (b *budget) forLayer(ctx context.Context) *budget {
	return &budget{ctx: ctx, dir: b.dir, disks: b.disks, pulled: b.pulled, quota: b.quota, image: b}
}

func (s *Store) newBudget(ctx context.Context) *budget {
	return &budget{ctx: ctx, dir: s.cfg.Dir, disks: s.cfg.Disks, limit: s.cfg.MaxImageBytes}
}

// spend counts n bytes. It fails when there are too many, when the disk is
// nearly full, or when nobody wants the image any more.
func (b *budget) spend(n int64) error {
	if err := b.ctx.Err(); err != nil {
		return err
	}
	if b.image != nil {
		b.spent += n
		return b.image.spend(n)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n < 0 || n > b.limit-b.spent {
		return fmt.Errorf("%w: downloading and unpacking it takes more than %d bytes", ErrArchive, b.limit)
	}
	b.spent += n
	b.untilLook -= n
	if b.untilLook > 0 || b.isDry {
		return nil
	}
	if err := b.ask(diskspace.Request{Rest: b.rest(), IsOpenEnded: b.isOpenEnded}); err != nil {
		return err // the other layers in flight look too
	}
	b.untilLook = lookInterval
	return nil
}

// refund takes back bytes that are about to be spent a second time.
func (b *budget) refund(n int64) {
	if b.image != nil {
		b.image.refund(n)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent -= n
}

// occupy is spend for bytes that stay on the disk.
func (b *budget) occupy(n int64) error {
	if b.quota != nil {
		if err := b.quota.take(tree.Usage{Bytes: n}); err != nil {
			return err
		}
	}
	cmp.Or(b.image, b).written.Add(n)
	return b.spend(n)
}

// occupyEntry counts a file of any kind, without its content.
func (b *budget) occupyEntry() error {
	if b.quota != nil {
		if err := b.quota.take(tree.Usage{Files: 1}); err != nil {
			return err
		}
	}
	return b.occupy(entryCost)
}

// free returns the bytes that are available on the disk without any erasure.
func (b *budget) free() (int64, error) {
	spare, err := disks.Spare(b.dir, diskspace.Essential)
	return spare.Bytes, err
}

// ask fails unless the disk has room for a request, or its owner makes room.
func (b *budget) ask(r diskspace.Request) error {
	r.Purpose = diskspace.Image
	return explainRefusal(b.disks.Ask(b.ctx, b.dir, r))
}

// expect fails at once if size bytes cannot fit, even without all kept data. It notes that about total bytes will
// arrive, so that nothing is erased for an image that fails later. Call it before any layer is in flight.
func (b *budget) expect(size, total int64) error {
	b.expected = total
	b.received.Store(0)
	b.written.Store(0)
	if size <= 0 {
		return nil
	}
	return b.ask(diskspace.Request{Size: tree.Usage{Bytes: size}, IsProbe: true})
}

// rest estimates what is still to be written. Compressed layers are expected to expand as they have so far.
func (b *budget) rest() int64 {
	received, written := b.received.Load(), b.written.Load()
	if received < lookInterval {
		return max(b.expected-written, 0)
	}
	return int64(float64(max(b.expected-received, 0)) * float64(written) / float64(received))
}

// sizeOf returns the size of an archive, or 0 if that is unknown.
func sizeOf(r io.Reader) int64 {
	switch r := r.(type) {
	case interface{ Size() int64 }:
		return r.Size()
	case fs.File:
		if info, err := r.Stat(); err == nil && info.Mode().IsRegular() {
			return info.Size()
		}
	}
	return 0
}

// askForStaging comes before the first directory is created. An image whose layers are all here needs no more.
func (s *Store) askForStaging(ctx context.Context) error {
	request := diskspace.Request{Purpose: diskspace.Essential, Size: tree.Usage{Bytes: stagingBytes, Files: 10}}
	return explainRefusal(s.cfg.Disks.Ask(ctx, s.cfg.Dir, request))
}

func explainRefusal(err error) error {
	if disks.IsRefusal(err) {
		return fmt.Errorf("%w: %w. Free disk space, or see sheepctl image rm", ErrNoSpace, err)
	}
	return err
}

// arriving counts what comes through r as a part of the expected total.
func (b *budget) arriving(r io.Reader) io.Reader { return &arrivingReader{b, r} }

type arrivingReader struct {
	budget *budget
	r      io.Reader
}

func (a *arrivingReader) Read(p []byte) (int, error) {
	n, err := a.r.Read(p)
	a.budget.received.Add(int64(n))
	return n, err
}

// read counts what comes through r.
func (b *budget) read(r io.Reader) io.Reader { return &spendingReader{b, r} }

// write counts what goes to w.
func (b *budget) write(w io.Writer) io.Writer { return &spendingWriter{b, w} }

type spendingReader struct {
	budget *budget
	r      io.Reader
}

func (s *spendingReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if spent := s.budget.spend(int64(n)); spent != nil {
		return 0, spent
	}
	return n, err
}

type spendingWriter struct {
	budget *budget
	w      io.Writer
}

func (s *spendingWriter) Write(p []byte) (int, error) {
	if err := s.budget.occupy(int64(len(p))); err != nil {
		return 0, err
	}
	return s.w.Write(p)
}
