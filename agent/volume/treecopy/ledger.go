package treecopy

import (
	"math"

	"golang.org/x/sys/unix"
)

const (
	// unknownHash stands for a block that must be sent, whatever it holds.
	unknownHash = math.MaxUint64
	// chunkDepth marks a row with the hashes of a chunk. It is deeper than any name, so a merge skips it.
	chunkDepth = maxPath + 1
)

// ledger is what the sender knows of one of the receiver's trees. It has a row for each name. After the first
// name of a regular file come its chunks, in order; the missing ones are holes.
type ledger struct {
	rows *scratch
	// firstRows has, by record.link, the offset of an inode's first name. links is the highest of those numbers.
	firstRows array
	links     int64
	buffer    fields
}

func (l *lister) newLedger() *ledger {
	return &ledger{rows: l.space.newScratch(), firstRows: l.space.newArray()}
}

func (l *ledger) close() {
	l.rows.close()
	l.firstRows.close()
}

// add appends a name. of is the source's version that its content equals, or zero.
func (l *ledger) add(item *listed, of version) error {
	isFirstLink := item.link > l.links
	var path string
	if isFirstLink {
		path = item.path()
	}
	l.buffer = l.buffer[:0].size(item.link).flag(item.again)
	if !item.again {
		l.buffer = l.buffer.hash(item.shape).hash(item.attributes).size(item.size).version(of).text(path)
	}
	offset, err := l.rows.addRow(item.depth, item.name, l.buffer)
	if err != nil || !isFirstLink {
		return err
	}
	l.links = item.link
	return l.firstRows.set(item.link, offset)
}

func (l *ledger) addChunk(index int64, hashes []uint64) error {
	l.buffer = l.buffer[:0].size(index).hashes(hashes)
	_, err := l.rows.addRow(chunkDepth, "", l.buffer)
	return err
}

// take reads the inode of the present name into r, and advances.
func (l *ledger) take(c *cursor, r *replica) error {
	f := c.rest
	link, again := f.size(), f.flag()
	if !again {
		*r = replica{link: link, shape: f.hash(), attributes: f.hash(), size: f.size(), of: f.version(), path: f.text(), chunks: c}
	} else if err := l.first(link, r); err != nil {
		return err
	}
	return c.advance()
}

// first reads an inode that has several names into r.
func (l *ledger) first(link int64, r *replica) error {
	offset, err := l.firstRows.get(link)
	if err != nil {
		return err
	}
	c, err := l.rows.cursorAt(offset)
	if err != nil {
		return err
	}
	return l.take(c, r)
}

// replica is one of the receiver's inodes. The zero value is a file that was just made.
type replica struct {
	shape uint64
	// attributes is 0 if they have to be set.
	attributes uint64
	size       int64
	// link is as in record. Unless it is 0, path is the first name of the inode, once a pass has written the ledger.
	link int64
	path string
	// of is the settled version of the source whose content it has, or zero.
	of version

	// chunks is at the next chunk, if there is one. It may be nil.
	chunks *cursor
	chunk  chunkHashes
	// After a resize, wholeBlocks are those that are whole in both sizes. cutWithin says that a part of the next one stays.
	resized, cutWithin bool
	wholeBlocks        int64
}

// chunkHashes describes a chunk. The blocks from count on are zeros.
type chunkHashes struct {
	index  int64
	count  int
	hashes [blocksPerChunk]uint64
}

func (f *frame) chunkHashes(c *chunkHashes) {
	*c = chunkHashes{index: f.size()}
	c.count = min(len(f.data)/8, blocksPerChunk)
	for i := range c.count {
		c.hashes[i] = f.hash()
	}
}

// has reports whether the replica is known to have the content of a file.
func (r *replica) has(n *inode) bool { return n.settled && r.of == n.version() && r.size == n.size }

// resize follows a truncation of the receiver's file.
func (r *replica) resize(size, blockSize int64) {
	if size == r.size {
		return
	}
	end := min(size, r.size)
	r.resized = true
	r.wholeBlocks, r.cutWithin = end/blockSize, end%blockSize != 0
	r.size, r.attributes = size, 0
}

// nextChunk returns nil after the last chunk. The result is valid until the next call.
func (r *replica) nextChunk() (*chunkHashes, error) {
	if r.chunks == nil || r.chunks.depth != chunkDepth {
		return nil, nil
	}
	c := &r.chunk
	r.chunks.rest.chunkHashes(c)
	if err := r.chunks.advance(); err != nil {
		return nil, err
	}
	whole := r.wholeBlocks - c.index*blocksPerChunk
	if !r.resized || int64(c.count) <= whole {
		return c, nil
	}
	if whole < 0 || (whole == 0 && !r.cutWithin) {
		return nil, nil // the truncation has removed this chunk, and all after it
	}
	c.count = int(whole)
	clear(c.hashes[c.count:])
	if r.cutWithin {
		c.hashes[c.count] = unknownHash
		c.count++
	}
	return c, nil
}

// inventory turns the receiver's first listing of a tree into a ledger. The names never reach a file system on
// this node. A wrong listing can therefore only spoil the receiver's copy.
type inventory struct {
	*lister
	ledger *ledger
	// path leads from the root to the latest entry. nextChunk is the lowest index that its next chunk may have.
	path      []listed
	nextChunk int64
}

func (v *inventory) read(s *stream) error {
	for {
		f, err := s.readResponse()
		if err != nil {
			return err
		}
		switch {
		case f.kind == kindEntry:
			err = v.addEntry(f)
		case f.kind == kindHashes && len(v.path) > 0:
			err = v.addChunk(f)
		case f.kind == kindDone && len(v.path) > 0:
			return f.end()
		default:
			err = f.invalid()
		}
		if err != nil {
			return err
		}
	}
}

func (v *inventory) addEntry(f *frame) error {
	item := listed{record: f.record(), dir: "."}
	if f.end() != nil || !v.mayFollow(item.record) {
		return f.invalid()
	}
	item.again = item.link != 0 && item.link <= v.ledger.links
	v.path, v.nextChunk = append(v.path[:item.depth], item), 0
	return v.ledger.add(&item, version{})
}

// mayFollow checks what a merge relies on: one root, sorted names, and entries only in directories.
func (v *inventory) mayFollow(r record) bool {
	directory := v.shapeOf(&inode{mode: unix.S_IFDIR})
	badLink := r.link > v.ledger.links+1 || (r.link != 0 && r.shape == directory)
	depth := int64(len(v.path))
	switch {
	case badLink || len(r.name) > maxPath:
		return false
	case depth == 0:
		return r.depth == 0 && r.name == "." && r.shape == directory
	case r.depth == 0 || r.depth > min(depth, maxPath):
		return false
	}
	sorted := r.depth == depth || v.path[r.depth].name < r.name
	return sorted && v.path[r.depth-1].shape == directory
}

func (v *inventory) addChunk(f *frame) error {
	var c chunkHashes
	f.chunkHashes(&c)
	size := v.path[len(v.path)-1].size
	beyondEnd := size == 0 || c.index > (size-1)/v.chunkSize()
	if f.end() != nil || c.count == 0 || c.index < v.nextChunk || beyondEnd {
		return f.invalid()
	}
	v.nextChunk = c.index + 1
	return v.ledger.addChunk(c.index, c.hashes[:c.count])
}
