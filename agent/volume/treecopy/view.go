package treecopy

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// View is a tree at one instant. It is safe for concurrent use, until the function that got it returns.
type View struct {
	copier *copier
	source *source
	nodes  []node // in breadth-first order, so the children of a directory are adjacent
	bootID []byte
	// xattrsBelowTop says that a file other than the top directory has extended attributes.
	xattrsBelowTop bool

	mu    sync.Mutex
	stale map[*inode]bool
	err   error
}

// node is an entry with the indexes of its neighbors.
type node struct {
	*entry
	parent, firstChild int32
}

func newView(c *copier, s *source) (*View, error) {
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, err
	}
	v := &View{copier: c, source: s, nodes: []node{{entry: &s.top}}, bootID: bootID, stale: map[*inode]bool{}}
	for i := 0; i < len(v.nodes); i++ {
		e := v.nodes[i].entry
		if i > 0 && len(e.inode.xattrs) > 0 {
			v.xattrsBelowTop = true
		}
		v.nodes[i].firstChild = int32(len(v.nodes))
		slices.SortFunc(e.children, func(a, b entry) int { return strings.Compare(a.name, b.name) })
		for child := range e.children {
			v.nodes = append(v.nodes, node{entry: &e.children[child], parent: int32(i)})
		}
	}
	return v, nil
}

// Err says why a read has failed, or is nil. It matches ErrStale if that was the only cause.
func (v *View) Err() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.err
}

func (v *View) path(n node) string {
	if n.parent == 0 {
		return n.name
	}
	return path.Join(v.path(v.nodes[n.parent]), n.name)
}

// read fills data, which must lie within the regular file.
func (v *View) read(n node, data []byte, offset int64) (err error) {
	switch n.inode.placement {
	case inObject:
		err = v.readObject(n, data, offset)
	case inSource:
		err = v.readUnchanged(n, data, offset)
	case inBoth:
		err = v.readChunks(n, data, offset)
	}
	if err == nil {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.stale[n.inode] = true
	if v.err == nil || errors.Is(v.err, ErrStale) {
		v.err = fmt.Errorf("%.200q: %w", "/"+v.path(n), err)
	}
	return err
}

func (v *View) readObject(n node, data []byte, offset int64) error {
	file, err := os.Open(v.copier.objectPath(n.inode.object))
	if err != nil {
		return err
	}
	defer file.Close() // read-only
	_, err = file.ReadAt(data, offset)
	return err
}

// readSource returns the ctime that the source has after the read.
func (v *View) readSource(n node, data []byte, offset int64) (ctime unix.Timespec, err error) {
	file, err := v.source.open(v.path(n), n.inode)
	if isRace(err) || errors.Is(err, unix.EWOULDBLOCK) {
		return ctime, ErrStale
	}
	if err != nil {
		return ctime, err
	}
	defer file.close()
	fd := int(file)
	_, err = file.ReadAt(data, offset)
	if errors.Is(err, io.EOF) {
		return ctime, ErrStale
	}
	if err != nil {
		return ctime, err
	}
	// Punching a hole may set the ctime only at its end. This call waits for the inode's lock, which that holds.
	if _, err := unix.Seek(fd, offset, unix.SEEK_DATA); err != nil && !errors.Is(err, unix.ENXIO) {
		return ctime, err
	}
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	return st.Ctim, err
}

func (v *View) readUnchanged(n node, data []byte, offset int64) error {
	ctime, err := v.readSource(n, data, offset)
	if err == nil && ctime != n.inode.ctime {
		return ErrStale
	}
	return err
}

// readChunks takes each chunk from where it is.
func (v *View) readChunks(n node, data []byte, offset int64) (err error) {
	chunkSize := v.copier.blockSize * blocksPerChunk
	for len(data) > 0 && err == nil {
		part := data[:min(int64(len(data)), chunkSize-offset%chunkSize)]
		if c := n.inode.hashes[offset/chunkSize]; c != nil && c.inSource {
			err = v.readHashed(n, c, part, offset)
		} else {
			err = v.readObject(n, part, offset)
		}
		data = data[len(part):]
		offset += int64(len(part))
	}
	return err
}

// readHashed reads the whole blocks around a part of a chunk, and compares their hashes.
func (v *View) readHashed(n node, c *chunk, part []byte, offset int64) error {
	blockSize := v.copier.blockSize
	first := offset / blockSize
	last := (offset + int64(len(part)) - 1) / blockSize
	blocks := make([]byte, min((last+1)*blockSize, n.inode.size)-first*blockSize)
	if _, err := v.readSource(n, blocks, first*blockSize); err != nil {
		return err
	}
	hashes := v.copier.hashBlocks(blocks)
	if !slices.Equal(hashes[:last-first+1], c.hashes[first%blocksPerChunk:last%blocksPerChunk+1]) {
		return ErrStale
	}
	copy(part, blocks[offset%blockSize:])
	return nil
}
