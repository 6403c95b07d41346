package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// ReceiveRequest describes the receiving end of a session.
type ReceiveRequest struct {
	// Volumes are the only trees that the sender may change. A path is made if it is missing, and all in it that
	// the source lacks is deleted. Nobody else may write there, and only root may reach it: a copy has the
	// sender's devices and setuid programs.
	Volumes []Volume
	// Dir is a directory on the copy's file system. A long list of files is kept there, in files without names.
	Dir string
	// Spare returns how much more the copy may take of its file system.
	Spare func() (tree.Usage, error)
}

// receiver is the state of one Receive.
type receiver struct {
	*lister
	volumes []Volume
	stream  *stream
	target  target
	// verifiable says that nothing has changed since the latest listing.
	verifiable bool
}

// Receive serves a [Sender], and closes conn. It returns nil only when the sender has finished: the trees then
// equal the sources, and are durable. After an error they hold what has arrived, and must not be used.
func Receive(ctx context.Context, conn net.Conn, r ReceiveRequest) error {
	defer conn.Close() // every response was flushed
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s := newStream(conn)
	err := receive(ctx, s, r)
	switch {
	case err == nil || errors.Is(err, ErrConnection) && ctx.Err() == nil:
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT):
		err = fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	// The sender should learn the cause. Closing with unread data resets the connection, which could overtake it.
	if conn.SetDeadline(time.Now().Add(failureTimeout)) == nil && s.sendFailure(err) == nil {
		_, _ = io.Copy(io.Discard, conn) // it ends with the deadline
	}
	return err
}

func receive(ctx context.Context, s *stream, request ReceiveRequest) error {
	seed, blockSize, err := readHello(s, request.Volumes)
	if err != nil {
		return err
	}
	for _, v := range request.Volumes {
		if err := os.Mkdir(v.Path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	l, err := newLister(request.Volumes, request.Dir, leaving(lastPassMargin, request.Spare))
	if err != nil {
		return err
	}
	defer l.close()
	l.useHashes(seed, blockSize)
	for _, source := range l.sources {
		if err := unix.Flock(int(source.root.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
			return fmt.Errorf("lock %s, to which another session may be writing: %w", source.Source, err)
		}
	}
	r := &receiver{lister: l, volumes: request.Volumes, stream: s, target: target{lister: l, quota: quota{spare: request.Spare}}}
	defer r.target.abandon()
	if err := r.list(ctx, true); err != nil {
		return err
	}
	return r.serve(ctx)
}

func readHello(s *stream, volumes []Volume) (seed uint64, blockSize int64, err error) {
	f, err := s.read()
	if err != nil {
		return 0, 0, err
	}
	if f.kind != kindHello {
		return 0, 0, f.invalid()
	}
	if version := f.size(); version != protocolVersion {
		return 0, 0, fmt.Errorf("the nodes copy with the protocol versions %d and %d: upgrade both to the same release",
			version, protocolVersion)
	}
	seed, blockSize = f.hash(), f.size()
	var names []string
	for count := f.size(); count > 0 && !f.bad; count-- {
		names = append(names, f.text())
	}
	if f.end() != nil || blockSize < minBlockSize || blockSize > maxBlockSize || blockSize%pageSize != 0 {
		return 0, 0, f.invalid()
	}
	if !slices.EqualFunc(names, volumes, func(name string, v Volume) bool { return name == v.Name }) {
		return 0, 0, errors.New("the source node offers other volumes than the target node expects")
	}
	return seed, blockSize, nil
}

// serve handles frames until the commit.
func (r *receiver) serve(ctx context.Context) error {
	var volume string
	for {
		f, err := r.stream.read()
		if err != nil {
			return err
		}
		verifiable := r.verifiable
		r.verifiable = false
		switch f.kind {
		case kindList:
			err = r.list(ctx, false)
			r.verifiable = true
		case kindSync:
			err = r.confirmSync()
		case kindCommit:
			if !verifiable {
				return f.invalid()
			}
			r.closeListings() // otherwise the sync would write them
			return r.confirmSync()
		case kindSelect:
			index := f.size()
			if f.end() != nil || index >= int64(len(r.sources)) {
				return f.invalid()
			}
			volume = r.volumes[index].Name
			err = r.target.selectRoot(r.sources[index].root)
		default:
			if err = r.target.apply(ctx, f); err != nil {
				err = fmt.Errorf("volume %s: %w", volume, err)
			}
		}
		if err != nil {
			return err
		}
	}
}

// confirmSync makes the trees durable. syncfs reports each write that has failed since the root was opened.
func (r *receiver) confirmSync() error {
	if err := r.target.closeFile(); err != nil {
		return err
	}
	for _, s := range r.sources {
		if err := unix.Syncfs(int(s.root.Fd())); err != nil {
			return fmt.Errorf("sync %s: %w", s.Source, err)
		}
	}
	return r.stream.send(kindDone, nil)
}

// list walks the trees, and sends their listings.
func (r *receiver) list(ctx context.Context, withHashes bool) error {
	if err := r.target.closeFile(); err != nil {
		return err
	}
	// No frame says whether the pods have stopped, so each walk hurries.
	if err := r.walk(ctx, &pass{settled: time.Now().Add(-r.settleTime), readers: readers()}); err != nil {
		return err
	}
	for i, s := range r.sources {
		if withHashes && r.listings[i].files > 1 { // for sendHashes
			if err := unix.Syncfs(int(s.root.Fd())); err != nil {
				return fmt.Errorf("sync %s: %w", s.Source, err)
			}
		}
		err := r.each(r.listings[i], func(item *listed) error {
			if err := r.stream.write(kindEntry, r.stream.fields().record(item.record)); err != nil {
				return err
			}
			if !withHashes || item.size == 0 || item.again {
				return nil
			}
			if err := r.sendHashes(ctx, s, item); err != nil {
				return fmt.Errorf("%.200q: %w", item.path(), err)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if err := r.stream.send(kindDone, nil); err != nil {
			return err
		}
	}
	return nil
}

// sendHashes reads a file from the disk. The page cache may have data that an earlier session failed to write.
func (r *receiver) sendHashes(ctx context.Context, s *source, item *listed) error {
	file, err := s.open(item.path(), &item.inode)
	if err != nil {
		return err
	}
	defer file.close()
	if err := unix.Fadvise(int(file), 0, 0, unix.FADV_DONTNEED); err != nil {
		return err
	}
	indexes, err := r.chunksWithData(ctx, file, item.size)
	if err != nil {
		return err
	}
	for _, index := range indexes {
		if err := ctx.Err(); err != nil {
			return err
		}
		_, hashes, err := r.readChunk(file, item.size, index)
		if err != nil {
			return err
		}
		if err := r.stream.write(kindHashes, r.stream.fields().size(index).hashes(hashes)); err != nil {
			return err
		}
	}
	return nil
}
