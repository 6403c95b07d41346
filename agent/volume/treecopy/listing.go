package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
)

// Volume is one tree of a session. Both nodes give the same names in the same order, and their own paths.
type Volume struct{ Name, Path string }

// lister walks the trees of one end of a session, and describes them in terms that the other end can compare.
type lister struct {
	copier
	scratch fields
	chunk   []byte
}

func newLister(volumes []Volume) (*lister, error) {
	memory, err := hostmemory.Total()
	if err != nil {
		return nil, err
	}
	l := &lister{copier: copier{listOnly: true, settleTime: settleTime}}
	l.memoryLimit = memory / memoryShare / 2 // the sender's replicas may take as much again
	for _, v := range volumes {
		s, err := openSource(Tree{Source: v.Path})
		if err != nil {
			l.closeSources()
			return nil, err
		}
		l.sources = append(l.sources, s)
	}
	return l, nil
}

// useHashes sets what both ends must agree on. The seed is new in each session, and no pod learns it.
func (l *lister) useHashes(seed uint64, blockSize int64) {
	l.hash = func(data []byte) uint64 { return xxh3.HashSeed(data, seed) }
	l.blockSize = blockSize
	l.chunk = make([]byte, l.chunkSize())
}

func (l *lister) chunkSize() int64 { return l.blockSize * blocksPerChunk }

// walk runs a pass, and sorts its result.
func (l *lister) walk(ctx context.Context, p *pass) error {
	p.copier = &l.copier
	if err := p.run(ctx); err != nil {
		return err
	}
	for _, s := range l.sources {
		if err := s.checkPath(); err != nil {
			return err
		}
		p.tidy(&s.top)
		s.countLinks()
	}
	return nil
}

// checkPath fails if the path has come to mean another directory. A session can last for hours, and its caller
// judges the trees by their paths.
func (s *source) checkPath() error {
	var st unix.Stat_t
	if err := unix.Stat(s.Source, &st); err != nil {
		return &os.PathError{Op: "stat", Path: s.Source, Err: err}
	}
	if (inodeID{st.Dev, st.Ino}) != s.top.inode.id {
		return fmt.Errorf("%s was replaced by another directory during the copy", s.Source)
	}
	return nil
}

// tidy sorts the entries and their attributes. It also drops what a walk of a changing tree can leave: a name
// that was listed twice, and the traces of an inode whose number was reused during the walk.
func (p *pass) tidy(e *entry) {
	slices.SortFunc(e.inode.xattrs, func(a, b xattr) int { return strings.Compare(a.name, b.name) })
	if !e.inode.is(unix.S_IFDIR) {
		e.children = nil
		return
	}
	e.children = slices.DeleteFunc(e.children, func(child entry) bool { return child.inode.seen != p })
	slices.SortFunc(e.children, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	e.children = slices.CompactFunc(e.children, func(a, b entry) bool { return a.name == b.name })
	for i := range e.children {
		p.tidy(&e.children[i])
	}
}

func (n *inode) is(kind uint32) bool { return n.mode&unix.S_IFMT == kind }

func (n *inode) hasHardLinks() bool { return n.links > 1 && !n.is(unix.S_IFDIR) }

// shapeOf hashes what a file keeps for life: its type, its device number and its symlink target.
func (l *lister) shapeOf(n *inode) uint64 {
	l.scratch = l.scratch[:0].number(uint64(n.mode & unix.S_IFMT)).number(n.device).text(n.target)
	return l.hash(l.scratch)
}

// attributesOf hashes a file's attributes. The result is never 0.
func (l *lister) attributesOf(n *inode) uint64 {
	l.scratch = l.scratch[:0].attributes(n)
	return max(l.hash(l.scratch), 1)
}

// digestOf hashes the hashes of a chunk.
func (l *lister) digestOf(hashes []uint64) uint64 {
	l.scratch = l.scratch[:0].hashes(hashes)
	return l.hash(l.scratch)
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
	inode *inode
	dir   string // the path of the parent
	// again says that the inode has had an earlier name.
	again bool
}

func (l listed) path() string { return join(l.dir, l.name) }

func join(dir, name string) string {
	if dir == "." {
		return name
	}
	return dir + "/" + name
}

// each reports the listing of a tree, as the latest walk saw it.
func (l *lister) each(s *source, report func(listed) error) error {
	links := map[*inode]int64{}
	var visit func(e *entry, dir string, depth int64) error
	visit = func(e *entry, dir string, depth int64) error {
		n := e.inode
		item := listed{inode: n, dir: dir, again: links[n] != 0}
		item.record = record{depth: depth, name: e.name, shape: l.shapeOf(n), attributes: l.attributesOf(n)}
		if n.is(unix.S_IFREG) {
			item.size = n.size
		}
		if n.hasHardLinks() && !item.again {
			links[n] = int64(len(links) + 1)
		}
		item.link = links[n]
		if err := report(item); err != nil || len(e.children) == 0 {
			return err
		}
		path := item.path()
		for i := range e.children {
			if err := visit(&e.children[i], path, depth+1); err != nil {
				return err
			}
		}
		return nil
	}
	return visit(&s.top, ".", 0)
}

// open opens a regular file of the listing for reading, if its path still leads to it.
func (s *source) open(path string, n *inode) (*os.File, error) {
	st := unix.Stat_t{Dev: n.id.device, Ino: n.id.number, Mode: n.mode}
	fd, err := openRegular(int(s.root.Fd()), path, &st)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

// chunksWithData returns the indexes of the chunks that may have data.
func (l *lister) chunksWithData(ctx context.Context, file *os.File, size int64) (indexes []int64, err error) {
	if size > 0 && size <= l.blockSize { // reading it costs less than asking
		return []int64{0}, nil
	}
	err = eachChunkWithData(ctx, file, size, l.chunkSize(), func(index int64) { indexes = append(indexes, index) })
	return indexes, err
}

// readChunk returns a chunk of a file of that size, and its hashes. The data is valid until the next call.
func (l *lister) readChunk(file *os.File, size, index int64) (data []byte, hashes []uint64, err error) {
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
