package treecopy

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// Volume is one tree of a session. Both nodes give the same names in the same order, and their own paths.
type Volume struct{ Name, Path string }

// lister walks the trees of one end of a session, and describes them in terms that the other end can compare.
type lister struct {
	copier
	space *scratchSpace
	// listings has the latest walk of each source.
	listings    []*listing
	namesMemory int
	buffer      fields
	chunk       []byte
}

func newLister(volumes []Volume, dir string, spare func() (tree.Usage, error)) (*lister, error) {
	memory, err := hostmemory.Total()
	if err != nil {
		return nil, err
	}
	l := &lister{copier: copier{listOnly: true, settleTime: settleTime}, namesMemory: maxNamesMemory}
	if l.space, err = newScratchSpace(dir, spare, memory/memoryShare); err != nil {
		return nil, err
	}
	for _, v := range volumes {
		s, err := openSource(Tree{Source: v.Path})
		if err != nil {
			l.close()
			return nil, err
		}
		l.sources = append(l.sources, s)
		l.listings = append(l.listings, l.newListing())
	}
	return l, nil
}

func (l *lister) close() {
	l.closeSources()
	l.closeListings()
}

func (l *lister) closeListings() {
	for _, listing := range l.listings {
		listing.close()
	}
	l.listings = nil
}

// useHashes sets what both ends must agree on. The seed is new in each session, and no pod learns it.
func (l *lister) useHashes(seed uint64, blockSize int64) {
	l.hash = func(data []byte) uint64 { return xxh3.HashSeed(data, seed) }
	l.blockSize = blockSize
	l.chunk = make([]byte, l.chunkSize())
}

func (l *lister) chunkSize() int64 { return l.blockSize * blocksPerChunk }

// listing is one tree, as a walk saw it.
type listing struct {
	rows *scratch
	// links has the record.link of each candidate. Until numberLinks, it has 1 for those with a second name.
	links array
	// files counts the inodes, and bytes adds up the sizes of the regular ones.
	files, bytes int64
	// changedBytes is the part of bytes that may have changed since the previous walk.
	changedBytes int64
	// names counts the rows. lostNames counts those of the previous walk that may be gone, or have another shape.
	names, lostNames int64
	buffer           fields
}

func (l *lister) newListing() *listing {
	return &listing{rows: l.space.newScratch(), links: l.space.newArray()}
}

func (l *listing) close() {
	l.rows.close()
	l.links.close()
}

// row is a name in a listing.
type row struct {
	depth int64
	name  string
	inode inode
	// candidate numbers the inodes that may have several names. It is 0 for the others.
	candidate int64
	// again says that the inode has had an earlier name. Its row is at the offset first, and alone stores the
	// inode, whose extended attributes may be large.
	again bool
	first int64
	// kept says that the previous walk had the name, with the same shape. unchanged says that of the whole inode.
	kept, unchanged bool
}

// add returns the offset of the row.
func (l *listing) add(r *row) (int64, error) {
	l.names++
	if r.kept {
		l.lostNames--
	}
	f := l.buffer[:0].size(r.candidate).flag(r.again)
	if r.again {
		if err := l.links.set(r.candidate, 1); err != nil {
			return 0, err
		}
		l.buffer = f.size(r.first)
		return l.rows.addRow(r.depth, r.name, l.buffer)
	}
	n := &r.inode
	l.files++
	if n.is(unix.S_IFREG) {
		l.bytes += n.size
		if !r.unchanged {
			l.changedBytes += n.size
		}
	}
	l.buffer = f.storedInode(n)
	return l.rows.addRow(r.depth, r.name, l.buffer)
}

// readInode decodes the present row of a listing. The results are as in row.
func (c *cursor) readInode(n *inode) (candidate int64, again bool, err error) {
	f := c.rest
	candidate = f.size()
	if again = f.flag(); again {
		return candidate, true, c.file.readInodeAt(f.size(), n)
	}
	return candidate, false, f.storedInode(n)
}

// readInodeAt takes the offset of the row with an inode's first name.
func (s *scratch) readInodeAt(offset int64, n *inode) error {
	c, err := s.cursorAt(offset)
	if err != nil {
		return err
	}
	c.rest.size() // the candidate
	if again := c.rest.flag(); again {
		return errDamagedList
	}
	return c.rest.storedInode(n)
}

func (f fields) storedInode(n *inode) fields {
	f = f.number(uint64(n.mode)).number(uint64(n.uid)).number(uint64(n.gid))
	f = f.storedTime(n.mtime).storedTime(n.atime).version(n.version())
	return f.flag(n.settled).size(n.size).number(n.device).text(n.target).xattrs(n.xattrs)
}

// storedInode decodes in place, because the pause decodes each inode seven times, and an inode is large.
func (f *frame) storedInode(n *inode) error {
	n.mode = f.uint32()
	n.uid = f.uint32()
	n.gid = f.uint32()
	n.mtime = f.storedTime()
	n.atime = f.storedTime()
	v := f.version()
	n.id = v.id
	n.ctime = v.ctime
	n.settled = f.flag()
	n.size = int64(f.number(math.MaxInt64))
	n.device = f.number(math.MaxUint64)
	n.target = f.text()
	n.xattrs = f.xattrs()
	if f.bad {
		return errDamagedList
	}
	return nil
}

// storedTime is for scratch files. Its fixed size is two bytes more than a frame's time needs, and decodes much faster.
func (f fields) storedTime(t unix.Timespec) fields {
	f = binary.LittleEndian.AppendUint64(f, uint64(t.Sec))
	return binary.LittleEndian.AppendUint32(f, uint32(t.Nsec))
}

func (f *frame) storedTime() unix.Timespec {
	data := f.take(8 + 4)
	if data == nil {
		return unix.Timespec{}
	}
	return unix.Timespec{Sec: int64(binary.LittleEndian.Uint64(data)), Nsec: int64(binary.LittleEndian.Uint32(data[8:]))}
}

// numberLinks ends a walk. Only then is it known which candidates have a second name in the tree.
func (l *listing) numberLinks(candidates int64) error {
	var count int64
	for candidate := int64(1); candidate <= candidates; candidate++ {
		hasSecondName, err := l.links.get(candidate)
		if hasSecondName != 0 {
			count++
			err = l.links.set(candidate, count)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// version identifies the state of a settled inode.
type version struct {
	id    inodeID
	ctime unix.Timespec
}

func (n *inode) version() version { return version{n.id, n.ctime} }

func (f fields) version(v version) fields {
	return f.number(v.id.device).number(v.id.number).storedTime(v.ctime)
}

func (f *frame) version() version {
	return version{inodeID{f.number(math.MaxUint64), f.number(math.MaxUint64)}, f.storedTime()}
}

func (n *inode) is(kind uint32) bool { return n.mode&unix.S_IFMT == kind }

func (n *inode) hasHardLinks() bool { return n.links > 1 && !n.is(unix.S_IFDIR) }

// shapeOf hashes what a file keeps for life: its type, its device number and its symlink target.
func (l *lister) shapeOf(n *inode) uint64 {
	l.buffer = l.buffer[:0].number(uint64(n.mode & unix.S_IFMT)).number(n.device).text(n.target)
	return l.hash(l.buffer)
}

// attributesOf hashes a file's attributes. The result is never 0.
func (l *lister) attributesOf(n *inode) uint64 {
	l.buffer = l.buffer[:0].attributes(n)
	return max(l.hash(l.buffer), 1)
}

// digestOf hashes the hashes of a chunk.
func (l *lister) digestOf(hashes []uint64) uint64 {
	l.buffer = l.buffer[:0].hashes(hashes)
	return l.hash(l.buffer)
}

// record is one name in a listing. A listing is sorted, and has each directory before its entries.
type record struct {
	depth             int64
	name              string
	shape, attributes uint64
	size              int64 // of a regular file
	// link is the same for the names of one inode, and counts such inodes from 1. It is 0 for an only name.
	link int64
}

func (f fields) record(r record) fields {
	return f.size(r.depth).text(r.name).hash(r.shape).hash(r.attributes).size(r.size).size(r.link)
}

func (f *frame) record() record {
	return record{depth: f.size(), name: f.text(), shape: f.hash(), attributes: f.hash(), size: f.size(), link: f.size()}
}

// listed is a record with its origin.
type listed struct {
	record
	inode inode
	dir   string // the path of the parent
	// again says that the inode has had an earlier name.
	again bool
}

func (l *listed) path() string { return join(l.dir, l.name) }

func join(dir, name string) string {
	if dir == "." {
		return name
	}
	return dir + "/" + name
}

// take reads the present row of a listing into item, and advances.
func (l *lister) take(from *listing, c *cursor, dir string, item *listed) error {
	n := &item.inode
	candidate, again, err := c.readInode(n)
	if err != nil {
		return err
	}
	item.dir = dir
	item.again = again
	item.record = record{depth: c.depth, name: c.name, shape: l.shapeOf(n), attributes: l.attributesOf(n)}
	if n.is(unix.S_IFREG) {
		item.size = n.size
	}
	if candidate != 0 {
		if item.link, err = from.links.get(candidate); err != nil {
			return err
		}
	}
	return c.advance()
}

// each reports all of a listing. An item is valid until the call returns.
func (l *lister) each(from *listing, report func(*listed) error) error {
	c, err := from.rows.cursorAt(0)
	if err != nil {
		return err
	}
	parents := []string{"."} // by depth
	var item listed
	for c.depth != endDepth {
		if c.depth >= int64(len(parents)) {
			return errDamagedList
		}
		if err := l.take(from, c, parents[c.depth], &item); err != nil {
			return err
		}
		if item.inode.is(unix.S_IFDIR) {
			parents = append(parents[:item.depth+1], item.path())
		}
		if err := report(&item); err != nil {
			return err
		}
	}
	return nil
}

// open opens a regular file of the listing for reading, if its path still leads to it.
func (s *source) open(path string, n *inode) (descriptor, error) {
	st := unix.Stat_t{Dev: n.id.device, Ino: n.id.number, Mode: n.mode}
	fd, err := openRegular(int(s.root.Fd()), path, &st)
	return descriptor(fd), err
}

// chunksWithData returns the indexes of the chunks that may have data.
func (l *lister) chunksWithData(ctx context.Context, file descriptor, size int64) (indexes []int64, err error) {
	if size > 0 && size <= l.blockSize { // reading it costs less than asking
		return []int64{0}, nil
	}
	err = eachChunkWithData(ctx, file, size, l.chunkSize(), func(index int64) { indexes = append(indexes, index) })
	return indexes, err
}

// readChunk returns a chunk of a file of that size, and its hashes. The data is valid until the next call.
func (l *lister) readChunk(file io.ReaderAt, size, index int64) (data []byte, hashes []uint64, err error) {
	offset := index * l.chunkSize()
	data = l.chunk[:min(l.chunkSize(), size-offset)]
	n, err := file.ReadAt(data, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, err
	}
	clear(data[n:]) // the file has shrunk, so the next pass reads it again
	all := l.hashBlocks(data)
	return data, slices.Clone(all[:l.blocksIn(int64(len(data)))]), nil
}

func (l *lister) blocksIn(size int64) int64 { return (size + l.blockSize - 1) / l.blockSize }
