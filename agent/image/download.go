package image

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// downloadTTL is how long an unfinished download waits for the next attempt.
	downloadTTL = time.Hour
	// A layer's compressed bytes are saved if spoolFactor times their size is free. On a tighter
	// disk the layer is only streamed: it still resumes within an attempt, but not across them.
	// Layers are in flight together only if that much is free for all of them, so their saved bytes never fill a disk.
	spoolFactor = 6
)

// download commits a source through a staging directory that outlives a failure, with the
// finished layers and the received parts of those in flight.
func (s *Store) download(ctx context.Context, src source) (*Image, error) {
	if err := s.askForStaging(ctx); err != nil {
		return nil, err
	}
	// Staged files are not flushed, so they count only until the next boot.
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, err
	}
	key := fmt.Appendf(boot, "%s\n%s", src.refs[0], src.namespace)
	if src.copied { // it may run beside a pull that hangs
		key = append(key, "\ncopy"...)
	}
	dir := filepath.Join(s.cfg.Dir, "downloads", hexOf(digestBytes(key)))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, noSpace(fmt.Errorf("create download directory: %w", err))
	}
	st, err := s.lockDownload(dir)
	if err != nil { // another process has it, or it has just expired
		if st, err = s.stage(); err != nil {
			return nil, noSpace(err)
		}
	}
	err = noSpace(s.commit(ctx, st, []source{src}))
	// A namespace's quota does not count unfinished downloads, so its images leave none.
	if err != nil && !errors.Is(err, ErrNoSpace) && src.quota == nil {
		return nil, errors.Join(err, os.Chtimes(st.dir, time.Time{}, time.Now()), st.lock.Close())
	}
	if err := errors.Join(err, s.discardDownload(st)); err != nil {
		return nil, err
	}
	return s.Lookup(src.refs[0])
}

func (s *Store) lockDownload(dir string) (*staging, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	lockErr := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	locked, statErr := f.Stat()
	named, err := os.Stat(dir)
	if err = errors.Join(lockErr, statErr, err); err == nil && !os.SameFile(locked, named) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &staging{dir: dir, lock: f, logger: s.logger}, nil
}

// trashPath returns a new name where Sweep finds it.
func (s *Store) trashPath() string { return filepath.Join(s.cfg.Dir, "tmp", "trash-"+rand.Text()) }

// discardDownload renames the directory first, so that no pull finds a half-removed layer.
func (s *Store) discardDownload(st *staging) error {
	trash := s.trashPath()
	if err := os.Rename(st.dir, trash); err != nil {
		return errors.Join(err, st.lock.Close())
	}
	st.dir = trash
	st.close()
	return nil
}

// expireDownloads removes the unfinished downloads that no pull has continued for idle.
func (s *Store) expireDownloads(ctx context.Context, idle time.Duration) (freed tree.Usage, err error) {
	dir := filepath.Join(s.cfg.Dir, "downloads")
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return freed, nil
	}
	for _, e := range entries {
		if info, gone := e.Info(); gone != nil || time.Since(info.ModTime()).Abs() < idle {
			continue
		}
		if st, busy := s.lockDownload(filepath.Join(dir, e.Name())); busy == nil {
			freed = freed.Add(s.measure(ctx, st.dir))
			err = errors.Join(err, s.discardDownload(st))
		}
	}
	return freed, err
}

// A staged layer is finished when a file beside it has the number of its omitted device nodes,
// and what it has cost of the image's budget.
const finishedSuffix = ".finished"

// recipeSuffix names the recipe beside a staged layer.
const recipeSuffix = ".recipe"

func (st *staging) layerDir(diff string) string { return filepath.Join(st.dir, hexOf(diff)) }

func (st *staging) finish(diff string, devices int, cost int64) error {
	return os.WriteFile(st.layerDir(diff)+finishedSuffix, fmt.Append(nil, devices, cost), 0o600)
}

// finished says whether an earlier attempt has unpacked and verified the layer.
func (st *staging) finished(diff string) (devices int, cost int64, ok bool) {
	text, readErr := os.ReadFile(st.layerDir(diff) + finishedSuffix)
	_, statErr := os.Lstat(st.layerDir(diff))
	_, err := fmt.Sscan(string(text), &devices, &cost)
	return devices, cost, errors.Join(readErr, statErr, err) == nil
}

// downloadLayers is importLayers for a registry or another node. It skips what earlier attempts have finished.
// extra is as for inParallel.
func (st *staging) downloadLayers(b *budget, layers []missingLayer, extra chan struct{}, report func(received, total int64)) (int, error) {
	var devices atomic.Int64
	progress := &progressSum{report: report}
	layers = slices.DeleteFunc(layers, func(l missingLayer) bool {
		progress.total += l.size
		n, cost, finished := st.finished(l.diff)
		if finished {
			progress.received += l.size
			devices.Add(int64(n))
			b.spent += cost // the limit is for the image, not for one attempt
		}
		return finished
	})
	if err := b.expect(progress.total-progress.received, progress.total-progress.received); err != nil {
		return 0, err
	}
	earlier := progress.received
	progress.report = func(received, total int64) {
		b.received.Store(received - earlier)
		if report != nil {
			report(received, total)
		}
	}
	free, err := b.free()
	if err != nil {
		return 0, err
	}
	if progress.total-progress.received >= free/spoolFactor {
		extra = nil
	}
	err = inParallel(b.ctx, extra, layers, func(ctx context.Context, i int) error {
		l, received := layers[i], progress.ofLayer()
		get := st.downloadLayer
		if l.fetch == nil {
			get = st.copyLayer
		}
		n, err := get(b.forLayer(ctx), l.layerSource, l.diff, received)
		if err != nil {
			return err
		}
		received(l.size)
		devices.Add(int64(n))
		return nil
	})
	return int(devices.Load()), err
}

// downloadLayer unpacks a layer from a registry. b is the layer's own. received is told the offset in its blob.
func (st *staging) downloadLayer(b *budget, l layerSource, diff string, received func(int64)) (int, error) {
	spool, err := os.OpenFile(filepath.Join(st.dir, "blob-"+hexOf(l.digest)), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return 0, err
	}
	defer spool.Close()
	offset, seekErr := spool.Seek(0, io.SeekEnd)
	free, err := b.free()
	if err := errors.Join(seekErr, err); err != nil {
		return 0, err
	}
	blob := l.fetch(b.ctx, offset)
	defer blob.Close()
	transfer := &transferReader{r: blob, offset: offset, received: received}
	stream := io.Reader(transfer)
	if offset > 0 { // complete it first: each failing attempt would otherwise unpack the beginning again
		if err := b.spend(offset); err != nil {
			return 0, err
		}
		if _, err := io.Copy(b.write(spool), transfer); err != nil {
			return 0, err
		}
		b.refund(transfer.offset) // unpack charges the whole blob
		stream = io.NewSectionReader(spool, 0, transfer.offset)
	} else if l.size < free/spoolFactor {
		stream = io.TeeReader(transfer, spool)
	}
	devices, err := st.unpack(b, stream, l.digest, diff)
	if err != nil {
		st.remove(st.layerDir(diff))
	}
	if err != nil && (transfer.err != nil || b.ctx.Err() != nil) {
		return 0, cmp.Or(transfer.err, err) // not the image's fault: keep what has arrived
	}
	if err == nil {
		err = st.finish(diff, devices, b.spent)
	}
	return devices, errors.Join(err, os.Remove(spool.Name()))
}

// transferReader reports progress, and keeps a network error apart from the decompressor's.
type transferReader struct {
	r        io.Reader
	offset   int64
	received func(int64)
	err      error
}

func (t *transferReader) Read(p []byte) (int, error) {
	n, err := t.r.Read(p)
	t.offset += int64(n)
	t.received(t.offset)
	if err != nil && err != io.EOF {
		t.err = err
	}
	return n, err
}
