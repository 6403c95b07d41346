package treecopy

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// walker is a pass over one tree of a session. It writes a new listing, and holds only the directories of one path.
type walker struct {
	*lister
	pass    *pass
	source  *source
	listing *listing
	// previous reads the listing of the walk before, which spares this one the attributes of unchanged files.
	previous *cursor
	// linked numbers the inodes that may have several names. firstRows has their offsets in the listing.
	linked    *inodeTable
	firstRows array
	// path is that of the present file, for errors.
	path []byte
	// heldNames is the memory of the names that the directories of the path hold.
	heldNames int
	// statBuffers has the memory for the batch of each depth.
	statBuffers map[int64][]unix.Stat_t
}

// walk runs a pass, and replaces the listings.
func (l *lister) walk(ctx context.Context, p *pass) error {
	p.copier = &l.copier
	for i, s := range l.sources {
		w := l.newWalker(p, s)
		err := w.run(ctx, l.listings[i])
		w.close()
		l.listings[i].close()
		l.listings[i] = w.listing
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *lister) newWalker(p *pass, s *source) *walker {
	return &walker{
		lister: l, pass: p, source: s, listing: l.newListing(),
		linked: l.space.newInodeTable(), firstRows: l.space.newArray(), statBuffers: map[int64][]unix.Stat_t{},
	}
}

// close leaves the listing open.
func (w *walker) close() {
	w.linked.close()
	w.firstRows.close()
}

func (w *walker) run(ctx context.Context, previous *listing) (err error) {
	if w.previous, err = previous.rows.cursorAt(0); err != nil {
		return err
	}
	w.listing.lostNames = previous.names // until they are found again
	w.path = []byte("/")
	if err := w.visit(ctx, int(w.source.root.Fd()), ".", 0, nil); err != nil {
		return err
	}
	if w.listing.files == 0 {
		return fmt.Errorf("%s was removed", w.source.Source)
	}
	if err := w.source.checkPath(); err != nil {
		return err
	}
	return w.listing.numberLinks(w.linked.count)
}

// checkPath fails if the path has come to mean another directory. A session can last for hours, and its caller
// judges the trees by their paths.
func (s *source) checkPath() error {
	opened, err := s.root.Stat()
	if err != nil {
		return err
	}
	named, err := os.Stat(s.Source)
	if err != nil {
		return err
	}
	if !os.SameFile(opened, named) {
		return fmt.Errorf("%s was replaced by another directory during the copy", s.Source)
	}
	return nil
}

// visit lists a name in the open directory dir, unless the file has gone. st is its status, or nil if that is not known yet.
func (w *walker) visit(ctx context.Context, dir int, name string, depth int64, st *unix.Stat_t) error {
	err := w.add(ctx, dir, name, depth, st)
	if _, named := errors.AsType[pathError](err); named || err == nil || ctx.Err() != nil {
		return err
	}
	return w.pass.explain(err, string(w.path))
}

// add writes the row of a file only after all that can find the file gone, because a row cannot be taken back.
func (w *walker) add(ctx context.Context, dir int, name string, depth int64, known *unix.Stat_t) error {
	if err := mayVisit(ctx, len(w.path)); err != nil {
		return err
	}
	var st unix.Stat_t
	if known != nil {
		st = *known
	} else if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	r := row{depth: depth, name: name}
	if err := w.recall(&r, &st); err != nil {
		return err
	}
	r.unchanged = r.inode.matches(&st) && (r.inode.settled || r.again)
	kind := st.Mode & unix.S_IFMT
	isDir := kind == unix.S_IFDIR
	kindIsShape := isDir || kind == unix.S_IFREG
	r.kept = !r.again && r.inode.is(kind) && (kindIsShape || r.unchanged)
	if !r.unchanged && !r.again { // all names of an inode must have one description
		r.inode = inode{id: inodeID{st.Dev, st.Ino}}
		if err := w.pass.refresh(ctx, w.source, dir, &entry{name: name, inode: &r.inode}, &st); err != nil {
			return err
		}
	}
	var err error
	if isDir {
		err = w.addDirectory(ctx, dir, &r, &st)
	} else {
		err = w.addRow(&r, &st)
	}
	isUnchangedFile := r.unchanged && !isDir
	if err != nil || !w.pass.last() || isUnchangedFile {
		return err
	}
	return w.pass.checkStill(dir, name, &st)
}

// mayHaveLinks also holds for a file whose other names are outside of the tree.
func mayHaveLinks(st *unix.Stat_t) bool { return st.Nlink > 1 && st.Mode&unix.S_IFMT != unix.S_IFDIR }

// recall fills in what an earlier name of the inode has in this walk, or else what the name had in the previous one.
func (w *walker) recall(r *row, st *unix.Stat_t) (err error) {
	if mayHaveLinks(st) {
		if _, r.candidate, err = w.linked.find(inodeID{st.Dev, st.Ino}); err != nil {
			return err
		}
	}
	if r.again = r.candidate != 0; r.again {
		if r.first, err = w.firstRows.get(r.candidate); err != nil {
			return err
		}
		return w.listing.rows.readInodeAt(r.first, &r.inode)
	}
	found, err := w.previous.seek(r.depth, r.name)
	if !found {
		return err
	}
	if _, _, err := w.previous.readInode(&r.inode); err != nil {
		return err
	}
	return w.previous.advance()
}

func (w *walker) addRow(r *row, st *unix.Stat_t) (err error) {
	if !r.again {
		if err := w.pass.countHoles(st); err != nil {
			return err
		}
	}
	if r.again || !mayHaveLinks(st) {
		_, err := w.listing.add(r)
		return err
	}
	if r.candidate, err = w.linked.add(r.inode.id); err != nil {
		return err
	}
	offset, err := w.listing.add(r)
	if err != nil {
		return err
	}
	return w.firstRows.set(r.candidate, offset)
}

func (w *walker) addDirectory(ctx context.Context, parent int, r *row, st *unix.Stat_t) error {
	fd, err := openSame(parent, r.name, unix.O_RDONLY|unix.O_DIRECTORY, st)
	if err != nil {
		return err
	}
	dir := os.NewFile(uintptr(fd), r.name)
	defer dir.Close() // read-only
	names, err := w.readNames(ctx, dir, w.heldNames)
	defer names.close()
	if err != nil {
		return err
	}
	if err := w.addRow(r, st); err != nil {
		return err
	}
	w.heldNames += names.memory
	err = names.eachBatch(batchSize(r.depth), func(batch []string) error { return w.visitBatch(ctx, fd, batch, r.depth+1) })
	w.heldNames -= names.memory
	return err
}

// batchSize returns how many names of a directory are visited together. A batch must take much longer than waking
// a thread does. But each directory of the path holds one, so the batches get smaller with the depth.
func batchSize(depth int64) int {
	const largest, smallest, halvingDepth = 1024, 1, 8
	return max(largest>>(depth/halvingDepth), smallest)
}

func (w *walker) visitBatch(ctx context.Context, dir int, names []string, depth int64) error {
	ahead := w.statAhead(dir, names, depth)
	defer ahead.wait()
	length := len(w.path)
	for i, name := range names {
		if depth > 1 {
			w.path = append(w.path, '/')
		}
		w.path = append(w.path, name...)
		err := w.visit(ctx, dir, name, depth, ahead.get(i))
		w.path = w.path[:length]
		if err != nil {
			return err
		}
	}
	return nil
}
