package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
)

const (
	// The list of files may take maxMemory, and an eighth of the machine's memory.
	maxMemory, memoryShare = 256 << 20, 8
	// entrySize is what a file takes of that, besides its name and attributes.
	entrySize = 230
	// hashesSize is added for a file that has hashes, however small it is.
	hashesSize = 500
	// maxPath leaves space for the target's own path within PATH_MAX.
	maxPath = 3500
	// maxHoles limits what a reader of the copy must read in vain.
	maxHoles = 1 << 40
	// namesPerRead is how many names of a directory are read at once.
	namesPerRead = 1024
)

// source is one tree, as the latest pass saw it.
type source struct {
	Tree
	root *os.File
	// reliable says that the file system sets the ctime at the first store to a clean mapped page.
	reliable bool
	inodes   map[inodeID]*inode
	top      entry
}

type inodeID struct{ device, number uint64 }

// entry is a name in a directory.
type entry struct {
	name     string
	inode    *inode
	children []entry
}

// inode is a file of any type. If its number is reused, the new file looks like a change of the old one.
type inode struct {
	id                  inodeID
	mode, uid, gid      uint32
	settled             bool // any later change alters ctime
	placement           placement
	device              uint64
	links               int // its names in the tree; see countLinks
	size                int64
	atime, mtime, ctime unix.Timespec
	target              string // of a symlink
	xattrs              []xattr
	object              int         // the staged content of a regular file; 0 for none
	hashes              blockHashes // of the object; nil if it is small or a clone
	seen                *pass
}

type xattr struct{ name, value string }

func openSource(t Tree) (*source, error) {
	root, err := os.OpenFile(t.Source, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(root.Fd()), &fs); err != nil {
		return nil, errors.Join(fmt.Errorf("file system of %s: %w", t.Source, err), root.Close())
	}
	return &source{Tree: t, root: root, reliable: hasReliableTimes(&fs), inodes: map[inodeID]*inode{}}, nil
}

func hasReliableTimes(fs *unix.Statfs_t) bool {
	return fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC || fs.Type == unix.BTRFS_SUPER_MAGIC
}

// Rereads reports whether the last pass reads all of a tree again, because its ctimes may miss a write.
func Rereads(path string) (bool, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(path, &fs); err != nil {
		return false, fmt.Errorf("file system of %s: %w", path, err)
	}
	return !hasReliableTimes(&fs), nil
}

// pass is one walk over all sources.
type pass struct {
	*copier
	// settled is the time before which a ctime can be relied on; zero in the last pass.
	settled time.Time
	// instant is when the writers had stopped; zero before the last pass.
	instant  time.Time
	readers  int
	progress func(done, total int64) // may be nil

	// beganLargeCopy says that a large file was staged which an earlier pass had left in the source.
	beganLargeCopy bool
	memory, holes  int64
	buffers        [maxReaders][]byte
	read           atomic.Int64
}

func (p *pass) last() bool { return !p.instant.IsZero() }

func (p *pass) run(ctx context.Context) error {
	for _, s := range p.sources {
		s.top = entry{name: "."}
		if err := p.visit(ctx, s, int(s.root.Fd()), &s.top, "/"); err != nil {
			return err
		}
		if s.top.inode == nil {
			return fmt.Errorf("%s was removed", s.Source)
		}
		for id, n := range s.inodes {
			if n.seen != p {
				p.discard(n)
				delete(s.inodes, id)
			}
		}
	}
	p.buffers = [maxReaders][]byte{} // the inodes keep the pass alive
	return nil
}

// countLinks counts the names of each inode in a finished tree. The walk cannot count them, because a name
// that it has seen may be dropped later, as when its directory is removed while it is read.
func (s *source) countLinks() {
	for _, n := range s.inodes {
		n.links = 0
	}
	s.top.countNames()
}

func (e *entry) countNames() {
	e.inode.links++
	for i := range e.children {
		e.children[i].countNames()
	}
}

// errReplaced says that a name has come to mean another file between two system calls.
var errReplaced = errors.New("replaced")

// isRace reports whether a name no longer leads to its file.
func isRace(err error) bool {
	return errors.Is(err, errReplaced) || errors.Is(err, unix.ENOENT) ||
		errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// pathError is an error that already names its file.
type pathError struct{ error }

func (e pathError) Unwrap() error { return e.error }

// visit fills in e, which is in the open directory dir. It leaves e.inode nil if the file has gone.
func (p *pass) visit(ctx context.Context, s *source, dir int, e *entry, name string) error {
	err := p.update(ctx, s, dir, e, name)
	if _, named := errors.AsType[pathError](err); named || err == nil || ctx.Err() != nil {
		return err
	}
	e.inode = nil
	return p.explain(err, name)
}

// explain names the file in an error. It returns nil if a later pass can deal with the file.
func (p *pass) explain(err error, name string) error {
	raced := isRace(err)
	switch {
	case !p.last() && (raced || errors.Is(err, unix.EWOULDBLOCK)): // the latter is a lease, which now ends
		return nil
	case raced:
		return pathError{fmt.Errorf("%.200q %w", name, ErrChanged)}
	case errors.Is(err, unix.EXDEV):
		return pathError{fmt.Errorf("%.200q is a mount point", name)}
	}
	return pathError{fmt.Errorf("%.200q: %w", name, err)}
}

// mayVisit is the first step of each visit.
func mayVisit(ctx context.Context, pathLength int) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if pathLength > maxPath {
		return fmt.Errorf("%w: a path is longer than %d bytes", ErrTooLarge, maxPath)
	}
	return nil
}

// matches reports whether st shows no change. That is a proof only if the inode is settled.
func (n *inode) matches(st *unix.Stat_t) bool {
	return n.id == inodeID{st.Dev, st.Ino} && n.ctime == st.Ctim && n.mode == st.Mode && n.size == st.Size
}

func (p *pass) update(ctx context.Context, s *source, dir int, e *entry, name string) error {
	if err := mayVisit(ctx, len(name)); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dir, e.name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	id := inodeID{st.Dev, st.Ino}
	n := s.inodes[id]
	if n == nil {
		n = &inode{id: id}
		s.inodes[id] = n
	}
	e.inode = n
	again := n.seen == p // a hard link
	unchanged := n.matches(&st) && (n.settled || again)
	if !unchanged {
		if err := p.refresh(ctx, s, dir, e, &st); err != nil {
			return err
		}
	}
	n.seen = p
	if !again {
		if err := p.charge(n, &st); err != nil {
			return err
		}
	}
	isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
	if isDir {
		if err := p.list(ctx, s, dir, e, &st, name); err != nil {
			return err
		}
	}
	if !p.last() || unchanged && !isDir {
		return nil
	}
	return p.checkStill(dir, e.name, &st)
}

// checkStill fails unless a file was unchanged from the instant until now. What was read of it is then as of the instant.
func (p *pass) checkStill(dir int, name string, st *unix.Stat_t) error {
	var after unix.Stat_t
	if err := unix.Fstatat(dir, name, &after, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	ctime := after.Ctim.Nano()
	if after.Ino != st.Ino || after.Ctim != st.Ctim || ctime > p.instant.UnixNano() && ctime <= time.Now().UnixNano() {
		return errReplaced
	}
	return nil
}

// refresh reads a file that may have changed.
func (p *pass) refresh(ctx context.Context, s *source, dir int, e *entry, st *unix.Stat_t) (err error) {
	n := e.inode
	n.settled, n.seen, n.target = false, nil, ""
	n.mode, n.uid, n.gid, n.device, n.size = st.Mode, st.Uid, st.Gid, st.Rdev, st.Size
	n.atime, n.mtime, n.ctime = st.Atim, st.Mtim, st.Ctim
	settled := s.reliable && !p.last() && st.Ctim.Nano() < p.settled.UnixNano()
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		if !p.listOnly {
			err = p.copyFile(ctx, dir, e, st, settled)
		}
	case unix.S_IFLNK:
		p.discard(n)
		n.target, err = os.Readlink(pathAt(dir, e.name))
		if errors.Is(err, unix.EINVAL) {
			err = errReplaced
		}
	default:
		p.discard(n)
	}
	if err != nil {
		return err
	}
	n.xattrs, err = readXattrs(pathAt(dir, e.name))
	if err != nil {
		return err
	}
	if settled { // the attributes were read by name, which another file may have had for a moment
		var after unix.Stat_t
		err = unix.Fstatat(dir, e.name, &after, unix.AT_SYMLINK_NOFOLLOW)
		n.settled = err == nil && after.Ino == st.Ino && after.Ctim == st.Ctim
	}
	return err
}

func (p *pass) countHoles(st *unix.Stat_t) error {
	p.holes += max(st.Size-st.Blocks*512, 0)
	if p.holes > maxHoles || p.holes < 0 {
		return fmt.Errorf("%w: sparse files have more than %d GiB of holes", ErrTooLarge, maxHoles>>30)
	}
	return nil
}

// charge counts an inode against the limits.
func (p *pass) charge(n *inode, st *unix.Stat_t) error {
	if err := p.countHoles(st); err != nil {
		return err
	}
	size := len(n.target)
	if n.placement == inBoth {
		size += hashesSize
	}
	for _, x := range n.xattrs {
		size += 32 + len(x.name) + len(x.value)
	}
	return p.allocate(size)
}

func (p *pass) allocate(size int) error {
	p.memory += int64(size)
	if p.memory > p.memoryLimit {
		return fmt.Errorf("%w: the list of files exceeds %d MiB, which holds about %d files", ErrTooLarge, p.memoryLimit>>20, p.memoryLimit>>20*4000)
	}
	return nil
}

// list visits the entries of a directory.
func (p *pass) list(ctx context.Context, s *source, parent int, e *entry, st *unix.Stat_t, name string) error {
	fd, err := openSame(parent, e.name, unix.O_RDONLY|unix.O_DIRECTORY, st)
	if err != nil {
		return err
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close() // read-only
	for {
		names, err := dir.Readdirnames(namesPerRead)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, base := range names {
			if err := p.allocate(entrySize + len(base)); err != nil {
				return err
			}
			child := entry{name: base}
			if err := p.visit(ctx, s, fd, &child, path.Join(name, base)); err != nil {
				return err
			}
			if child.inode != nil {
				e.children = append(e.children, child)
			}
		}
	}
}

// openSame opens a name in dir if it still is the file that st describes.
func openSame(dir int, name string, flags uint64, st *unix.Stat_t) (int, error) {
	fd, err := unix.Openat2(dir, name, &unix.OpenHow{Flags: flags | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return -1, err
	}
	var now unix.Stat_t
	err = unix.Fstat(fd, &now)
	if err == nil && (now.Dev != st.Dev || now.Ino != st.Ino || (now.Mode^st.Mode)&unix.S_IFMT != 0) {
		err = errReplaced
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// openRegular opens a regular file for reading. Opening a device or a FIFO has effects, so the type is
// checked on a descriptor that opens nothing.
func openRegular(dir int, name string, st *unix.Stat_t) (int, error) {
	handle, err := openSame(dir, name, unix.O_PATH, st)
	if err != nil {
		return -1, err
	}
	defer unix.Close(handle)
	return unix.Open(fdPath(handle), unix.O_RDONLY|unix.O_NOATIME|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
}

func fdPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// pathAt is for system calls that take no directory descriptor. They must not follow the last component.
func pathAt(dir int, name string) string {
	if dir == unix.AT_FDCWD {
		return name
	}
	return fdPath(dir) + "/" + name
}

// belongsToNode reports whether an extended attribute is no part of the data. The stamp describes the original
// directory. The SELinux label belongs to the node's policy: a staged copy may not be able to take it, and a View
// would show the label of its FUSE mount instead. XFS lists each ACL a second time, in its own format.
// Btrfs and bcachefs show their settings, such as compression, as attributes that no other file system takes.
func belongsToNode(name string) bool {
	switch name {
	case volumedir.Attribute, "security.selinux", "trusted.SGI_ACL_FILE", "trusted.SGI_ACL_DEFAULT":
		return true
	}
	namespace, _, _ := strings.Cut(name, ".")
	return namespace == "btrfs" || namespace == "bcachefs" || namespace == "bcachefs_effective"
}

// readXattrs returns a file's extended attributes in the order of their names, except those that belong to the node.
func readXattrs(path string) (list []xattr, err error) {
	size, err := unix.Llistxattr(path, nil)
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil || size == 0 {
		return nil, err
	}
	const maxSize = 64 << 10 // the kernel's limit for the list and for a value
	buffer := make([]byte, maxSize)
	size, err = unix.Llistxattr(path, buffer)
	if err != nil {
		return nil, err
	}
	for name := range strings.FieldsFuncSeq(string(buffer[:size]), func(r rune) bool { return r == 0 }) {
		if belongsToNode(name) {
			continue
		}
		size, err := unix.Lgetxattr(path, name, buffer)
		if errors.Is(err, unix.ENODATA) {
			continue // it was removed since the listing, which the file's ctime shows
		}
		if err != nil {
			return nil, fmt.Errorf("attribute %q: %w", name, err)
		}
		list = append(list, xattr{name, string(buffer[:size])})
	}
	slices.SortFunc(list, func(a, b xattr) int { return strings.Compare(a.name, b.name) })
	return list, nil
}
