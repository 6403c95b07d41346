package treecopy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// A block has one hash. Blocks grow with the trees, to keep their number near maxBlocks.
	minBlockSize, maxBlockSize, maxBlocks = 16 << 10, 256 << 10, 2 << 20
	// A chunk is read at once.
	blocksPerChunk = 32
	// flushBytes is how much of an object may fill the page cache, which the sources need more.
	flushBytes = 16 << 20
)

// blockHashes has the hashes of an object's blocks, by chunk. A block of zeros has the hash 0, and so
// has each block of a missing chunk. The seed is secret, so a change goes unnoticed once in 2^64.
type blockHashes map[int64]*chunk

type chunk struct {
	hashes [blocksPerChunk]uint64
	// inSource says that the object lacks the chunk, and that the hashes are those of the source.
	inSource bool
}

var zeros [maxBlockSize]byte

func blockSizeFor(total int64) int64 {
	size := int64(minBlockSize)
	for total/size > maxBlocks && size < maxBlockSize {
		size *= 2
	}
	return size
}

func (c *copier) objectPath(object int) string { return filepath.Join(c.Dir, strconv.Itoa(object)) }

// discard gives up an inode's object. Its removal may be slow, so it waits for collect.
func (c *copier) discard(n *inode) {
	if n.object != 0 {
		c.garbage = append(c.garbage, n.object)
	}
	n.object, n.hashes = 0, nil
}

func (c *copier) collect() error {
	for _, object := range c.garbage {
		if err := os.Remove(c.objectPath(object)); err != nil {
			return err
		}
	}
	c.garbage = nil
	return nil
}

// copyFile brings the object of a regular file up to date. flush makes later stores to its mapped pages set the ctime.
func (p *pass) copyFile(ctx context.Context, dir int, e *entry, st *unix.Stat_t, flush bool) (err error) {
	fd, err := openRegular(dir, e.name, st)
	if err != nil {
		return err
	}
	defer unix.Close(fd) // read-only
	if flush {
		if err := unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
			return err
		}
	}
	n := e.inode
	placement, err := p.place(n, st, flush)
	if err != nil {
		return err
	}
	if placement != n.placement {
		p.beganLargeCopy = p.beganLargeCopy || (placement == inObject && st.Size > maxLateCopy)
		p.discard(n)
		n.placement = placement
	}
	if placement == inSource {
		return nil
	}
	fresh := n.hashes == nil
	to, err := p.openObject(n)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	if fresh && p.canClone {
		if unix.IoctlFileClone(int(to.Fd()), fd) == nil {
			return nil
		}
		// Btrfs, for one, cannot clone every file.
		if err := to.Truncate(0); err != nil {
			return err
		}
	}
	hashes := n.hashes
	if fresh {
		hashes = blockHashes{}
	}
	n.hashes = nil // after an error they do not describe the object
	if err := p.copyBlocks(ctx, descriptor(fd), to, st.Size, hashes, fresh && placement == inBoth); err != nil {
		return err
	}
	if st.Size > p.blockSize*blocksPerChunk/4 || placement == inBoth {
		n.hashes = hashes
	}
	return nil
}

// openObject opens the inode's object if that has hashes, and otherwise a new one.
func (p *pass) openObject(n *inode) (*os.File, error) {
	if n.hashes != nil {
		return os.OpenFile(p.objectPath(n.object), os.O_WRONLY, 0)
	}
	p.discard(n)
	if err := p.need(tree.Usage{Files: 1}); err != nil {
		return nil, err
	}
	p.lastObject++
	file, err := os.OpenFile(p.objectPath(p.lastObject), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		n.object = p.lastObject
	}
	return file, err
}

// copyBlocks writes the blocks of from that differ from hashes, and updates those.
// With hashOnly, it leaves all chunks in the source.
func (p *pass) copyBlocks(ctx context.Context, from descriptor, to *os.File, size int64, hashes blockHashes, hashOnly bool) error {
	chunkSize := p.blockSize * blocksPerChunk
	if err := to.Truncate(size); err != nil {
		return err
	}
	maps.DeleteFunc(hashes, func(index int64, _ *chunk) bool { return index*chunkSize >= size })
	err := eachChunkWithData(ctx, from, size, chunkSize, func(index int64) {
		if hashes[index] == nil {
			hashes[index] = new(chunk)
		}
	})
	if err != nil {
		return err
	}
	chunks := slices.Sorted(maps.Keys(hashes))
	var next atomic.Int64
	read := func(ctx context.Context, reader int) error {
		if p.buffers[reader] == nil {
			p.buffers[reader] = make([]byte, chunkSize)
		}
		unflushed := 0
		for i := next.Add(1) - 1; i < int64(len(chunks)); i = next.Add(1) - 1 {
			if err := ctx.Err(); err != nil {
				return err
			}
			offset := chunks[i] * chunkSize
			data := p.buffers[reader][:min(chunkSize, size-offset)]
			written, err := p.copyChunk(from, to, offset, data, hashes[chunks[i]], hashOnly)
			unflushed += written
			if err == nil && unflushed >= flushBytes && !p.last() {
				unflushed, err = 0, dropCache(to)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	if len(chunks) <= 1 {
		return read(ctx, 0)
	}
	g, ctx := errgroup.WithContext(ctx)
	for reader := range min(p.readers, len(chunks)) {
		g.Go(func() error { return read(ctx, reader) })
	}
	return g.Wait()
}

// eachChunkWithData reports the chunks of a file that are not entirely holes, in order.
func eachChunkWithData(ctx context.Context, file io.Seeker, size, chunkSize int64, found func(index int64)) error {
	for offset := int64(0); offset < size && ctx.Err() == nil; {
		start, err := file.Seek(offset, unix.SEEK_DATA)
		end := start
		if err == nil {
			end, err = file.Seek(start, unix.SEEK_HOLE)
		}
		if errors.Is(err, unix.ENXIO) || err == nil && start >= size {
			break
		}
		if err != nil {
			return err
		}
		end = min(max(end, start+1), size)
		for offset = start - start%chunkSize; offset < end; offset += chunkSize {
			found(offset / chunkSize)
		}
	}
	return ctx.Err()
}

// copyChunk reads a chunk into data, and writes each run of changed blocks.
func (p *pass) copyChunk(from descriptor, to *os.File, offset int64, data []byte, c *chunk, hashOnly bool) (int, error) {
	n, err := from.ReadAt(data, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	read := p.read.Add(int64(n))
	if p.progress != nil {
		p.progress(min(read, p.total), p.total)
	}
	clear(data[n:]) // the file has shrunk, so the next pass reads it again
	before := *c
	c.hashes = p.hashBlocks(data)
	c.inSource = hashOnly || (before.inSource && c.hashes == before.hashes)
	if c.inSource {
		return 0, nil
	}
	if before.inSource {
		clear(before.hashes[:]) // the object has a hole there
	}
	written := 0
	blockSize, runStart := int(p.blockSize), 0
	writeRun := func(end int) error {
		if end <= runStart {
			return nil
		}
		if written == 0 {
			if err := p.need(tree.Usage{Bytes: int64(len(data))}); err != nil {
				return err
			}
		}
		n, err := to.WriteAt(data[runStart:end], offset+int64(runStart))
		written += n
		return err
	}
	for block := 0; block*blockSize < len(data); block++ {
		if c.hashes[block] == before.hashes[block] {
			if err := writeRun(block * blockSize); err != nil {
				return written, err
			}
			runStart = (block + 1) * blockSize
		}
	}
	err = writeRun(len(data))
	return written, err
}

// hashBlocks takes at most a chunk.
func (c *copier) hashBlocks(data []byte) (hashes [blocksPerChunk]uint64) {
	i := 0
	for block := range slices.Chunk(data, int(c.blockSize)) {
		if !bytes.Equal(block, zeros[:len(block)]) {
			hashes[i] = max(c.hash(block), 1)
		}
		i++
	}
	return hashes
}

// dropCache waits for the previous writeback of a file, starts the next, and drops the pages that are clean.
func dropCache(file *os.File) error {
	fd := int(file.Fd())
	return errors.Join(unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE), unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED))
}
