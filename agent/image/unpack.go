package image

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/ulikunitz/xz"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/agent/image/internal/recipe"
)

const (
	whiteoutPrefix = ".wh."
	opaqueMarker   = ".wh..wh..opq"
	metaPrefix     = ".wh..wh."
	opaqueXattr    = "trusted.overlay.opaque"
	xattrRecord    = "SCHILY.xattr."
	maxEntries     = 4 << 20
	maxDepth       = 256      // directories above an entry
	maxNames       = 64 << 20 // bytes of names that are kept until a layer is done
)

// unpackLayer unpacks a layer's stream, plain or compressed, into the empty
// directory dir in the form an overlay reads, and returns the digest of the
// plain tar and how many device nodes were left out. Nothing lands outside; see
// unpacker. recorder may be nil.
func unpackLayer(r io.Reader, dir string, b *budget, recorder *recipe.Recorder) (diffID string, devices int, err error) {
	plain, closePlain, err := imageformat.Decompress(b.read(r))
	if err != nil {
		return "", 0, err
	}
	defer closePlain()
	// Each xz block, even of a few bytes, allocates a whole dictionary, and no budget counts that.
	if _, isXZ := plain.(*xz.Reader); isXZ && b.pulled {
		return "", 0, fmt.Errorf("%w: it is compressed with xz: push the image with gzip or zstd layers", ErrArchive)
	}
	sum := sha256.New()
	stream := b.read(io.TeeReader(plain, io.MultiWriter(sum, recorder)))
	root, err := os.Open(dir)
	if err != nil {
		return "", 0, fmt.Errorf("open layer directory: %w", err)
	}
	defer root.Close()
	u := &unpacker{root: root, budget: b, recorder: recorder, left: map[string]bool{}, buf: make([]byte, 256<<10)}
	defer u.leave()
	if err := u.run(tar.NewReader(stream)); err != nil {
		return "", 0, err
	}
	// The digest covers the padding behind the last entry as well.
	if _, err := io.CopyBuffer(io.Discard, stream, u.buf); err != nil {
		return "", 0, blame(err)
	}
	return digestOf(sum), len(u.left), nil
}

func digestOf(h hash.Hash) string { return "sha256:" + hex.EncodeToString(h.Sum(nil)) }

// unpacker unpacks one layer. Not safe for concurrent use.
//
// Invariant: only tree.OpenBeneath resolves a name that has a slash. Every other system call gets a directory from
// there and one part of a name, which is never "..", and does not follow a symbolic link at that part.
type unpacker struct {
	root *os.File
	// current is the directory of the latest entry, because the next one is usually there too.
	// currentName leads to it, or is empty if that is no longer certain.
	current     *os.File
	currentName string

	budget   *budget
	recorder *recipe.Recorder
	left     map[string]bool // device nodes that were left out
	dirs     []dirTime
	names    int // bytes of the names in left and dirs
	buf      []byte
	count    int
}

type dirTime struct {
	name  string
	mtime time.Time
}

func (u *unpacker) run(tr *tar.Reader) error {
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return blame(err)
		}
		if u.count++; u.count > maxEntries {
			return fmt.Errorf("%w: more than %d entries", ErrArchive, maxEntries)
		}
		if err := u.entry(h, tr); err != nil {
			return blame(fmt.Errorf("entry %.200q: %w", h.Name, err))
		}
	}
	// Creating entries changes the times of directories: set them last.
	for _, d := range u.dirs {
		if err := u.setDirTime(d); err != nil {
			return fmt.Errorf("set time of %q: %w", d.name, err)
		}
	}
	return nil
}

func (u *unpacker) setDirTime(d dirTime) error {
	dir, err := tree.OpenBeneath(u.root, d.name, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil // a later entry has replaced it
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	return place{dir, "."}.setTime(d.mtime)
}

// place is where an entry goes: an open directory, and one part of a name.
type place struct {
	dir  *os.File
	base string
}

func (p place) fd() int { return int(p.dir.Fd()) }

func (p place) openDir() (*os.File, error) {
	return tree.OpenBeneath(p.dir, p.base, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
}

// kind returns the S_IFMT bits of what is there, or 0 for nothing.
func (p place) kind() (uint32, error) {
	var st unix.Stat_t
	err := unix.Fstatat(p.fd(), p.base, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err == unix.ENOENT {
		return 0, nil
	}
	return st.Mode & unix.S_IFMT, os.NewSyscallError("fstatat", err)
}

func (p place) setOwner(h *tar.Header) error {
	return os.NewSyscallError("fchownat", unix.Fchownat(p.fd(), p.base, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW))
}

func (p place) setTime(t time.Time) error {
	ts := unix.NsecToTimespec(t.UnixNano())
	return os.NewSyscallError("utimensat", unix.UtimesNanoAt(p.fd(), p.base, []unix.Timespec{ts, ts}, unix.AT_SYMLINK_NOFOLLOW))
}

// entryName returns the name relative to the image's root. A leading slash
// means that root; a ".." anywhere is refused, whether it escapes or not.
func entryName(s string) (string, error) {
	for part := range strings.SplitSeq(s, "/") {
		if part == ".." {
			return "", errors.New(`name contains ".."`)
		}
	}
	if strings.ContainsRune(s, 0) {
		return "", errors.New("name contains a zero byte")
	}
	name := strings.TrimPrefix(path.Clean("/"+s), "/")
	if len(name) >= unix.PathMax || strings.Count(name, "/") > maxDepth {
		return "", errors.New("name is too long or too deep")
	}
	return name, nil
}

func (u *unpacker) entry(h *tar.Header, body io.Reader) error {
	if h.Typeflag == tar.TypeXGlobalHeader {
		return nil
	}
	name, err := entryName(h.Name)
	if err != nil {
		return err
	}
	if err := u.budget.occupyEntry(); err != nil {
		return err
	}
	if name == "" {
		if h.Typeflag != tar.TypeDir {
			return errors.New("the root must be a directory")
		}
		return u.dirMeta(place{u.root, "."}, ".", h)
	}
	if h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock {
		return u.leaveOut(name)
	}
	dir, err := u.enter(path.Dir(name))
	if err != nil {
		return err
	}
	at := place{dir, path.Base(name)}
	if strings.HasPrefix(at.base, whiteoutPrefix) {
		return whiteout(at)
	}
	delete(u.left, name)
	if h.Typeflag == tar.TypeReg || h.Typeflag == '\x00' { // the second is how old archives say it
		return u.file(at, name, h, body)
	}
	opaque, err := u.clear(at, h.Typeflag == tar.TypeDir)
	if err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		if err := unix.Mkdirat(at.fd(), at.base, 0o700); err != nil && err != unix.EEXIST {
			return os.NewSyscallError("mkdirat", err)
		}
		if opaque {
			if err := setOpaque(at); err != nil {
				return err
			}
		}
		return u.dirMeta(at, name, h)
	case tar.TypeSymlink:
		return symlink(at, h)
	case tar.TypeLink:
		return u.hardLink(at, name, h)
	case tar.TypeFifo:
		return fifo(at, h)
	}
	return fmt.Errorf("entry type %q is not supported", h.Typeflag)
}

// enter returns the named directory, and makes it if it is missing. It stays open until the next call.
func (u *unpacker) enter(name string) (*os.File, error) {
	if name == u.currentName {
		return u.current, nil
	}
	dir, err := tree.OpenBeneath(u.root, name, unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) && name != "." {
		dir, err = u.imply(name)
	}
	if err != nil {
		return nil, err
	}
	u.leave()
	u.current, u.currentName = dir, name
	return dir, nil
}

func (u *unpacker) leave() {
	if u.current != nil {
		u.current.Close()
	}
}

// imply makes and opens a directory that has no entry of its own.
func (u *unpacker) imply(name string) (*os.File, error) {
	parent, err := u.enter(path.Dir(name))
	if err != nil {
		return nil, err
	}
	// Each of these directories counts: a name like a/a/a/a/... can have hundreds.
	if err := u.budget.occupyEntry(); err != nil {
		return nil, err
	}
	at := place{parent, path.Base(name)}
	err = unix.Mkdirat(at.fd(), at.base, 0o755)
	if err == unix.EEXIST {
		return nil, fmt.Errorf("%.200q is a symbolic link to a directory that the layer lacks", name)
	}
	if err != nil {
		return nil, os.NewSyscallError("mkdirat", err)
	}
	dir, err := at.openDir()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(dir.Chmod(0o755), markImplied(dir, true)); err != nil { // whatever the umask is
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// leaveOut notes a device node, which no container may bring along: it gets
// the usual ones in its own /dev.
func (u *unpacker) leaveOut(name string) error {
	u.left[name] = true
	return u.keep(name)
}

// keep bounds the names that are in memory.
func (u *unpacker) keep(name string) error {
	if u.names += len(name) + 64; u.names > maxNames {
		return errors.New("too many directories or device nodes")
	}
	return nil
}

// clear makes place for an entry. It reports whether a whiteout of this very
// layer was there: a directory that takes its place hides the lower one.
func (u *unpacker) clear(at place, isDir bool) (opaque bool, err error) {
	kind, err := at.kind()
	switch {
	case err != nil, kind == 0, kind == unix.S_IFDIR && isDir:
		return false, err
	case kind == unix.S_IFCHR: // no name leads through a whiteout
		return true, os.NewSyscallError("unlinkat", unix.Unlinkat(at.fd(), at.base, 0))
	}
	// Names may have led through what goes now.
	u.currentName = ""
	if err := u.recorder.Detach(); err != nil {
		return false, err
	}
	if kind == unix.S_IFDIR {
		return false, tree.RemoveAt(u.budget.ctx, at.dir, at.base)
	}
	return false, os.NewSyscallError("unlinkat", unix.Unlinkat(at.fd(), at.base, 0))
}

// create makes an empty file. It tries before it clears the place, which is nearly always free.
func (u *unpacker) create(at place) (*os.File, error) {
	const flags = unix.O_CREAT | unix.O_EXCL | unix.O_WRONLY // O_EXCL follows no symbolic link
	f, err := tree.OpenBeneath(at.dir, at.base, flags, 0o600)
	if !errors.Is(err, fs.ErrExist) {
		return f, err
	}
	if _, err := u.clear(at, false); err != nil {
		return nil, err
	}
	return tree.OpenBeneath(at.dir, at.base, flags, 0o600)
}

func (u *unpacker) file(at place, name string, h *tar.Header, body io.Reader) error {
	f, err := u.create(at)
	if err != nil {
		return err
	}
	store := func() error {
		_, err := io.CopyBuffer(u.budget.write(f), body, u.buf)
		return err
	}
	if isSparse(h) {
		err = store() // the stream differs from the file, so the recipe keeps it
	} else {
		err = u.recorder.File(name, h.Size, store)
	}
	if err == nil {
		err = u.meta(f, h)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return at.setTime(h.ModTime)
}

func isSparse(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return true
		}
	}
	return false
}

func (u *unpacker) dirMeta(at place, name string, h *tar.Header) error {
	f, err := at.openDir()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := errors.Join(u.meta(f, h), markImplied(f, false)); err != nil {
		return err
	}
	u.dirs = append(u.dirs, dirTime{name, h.ModTime})
	return u.keep(name)
}

// meta sets owner, mode and extended attributes, in the order that keeps
// set-user-ID bits and capabilities.
func (u *unpacker) meta(f *os.File, h *tar.Header) error {
	if err := f.Chown(h.Uid, h.Gid); err != nil {
		return err
	}
	if err := f.Chmod(h.FileInfo().Mode()); err != nil {
		return err
	}
	for key, value := range h.PAXRecords {
		attr, ok := strings.CutPrefix(key, xattrRecord)
		if !ok || !keepXattr(attr) {
			continue
		}
		if err := u.budget.occupy(int64(len(value))); err != nil {
			return err
		}
		err := unix.Fsetxattr(int(f.Fd()), attr, []byte(value), 0)
		if err != nil && !errors.Is(err, unix.ENOTSUP) {
			return fmt.Errorf("set %s: %w", attr, err)
		}
	}
	return nil
}

// keepXattr says which attributes of an image are taken over. Those of the
// overlay itself would let an image forge whiteouts and redirects.
func keepXattr(attr string) bool {
	return attr == "security.capability" || strings.HasPrefix(attr, "user.") && !strings.HasPrefix(attr, "user.overlay.")
}

func symlink(at place, h *tar.Header) error {
	if err := unix.Symlinkat(h.Linkname, at.fd(), at.base); err != nil {
		return os.NewSyscallError("symlinkat", err)
	}
	if err := at.setOwner(h); err != nil {
		return err
	}
	return at.setTime(h.ModTime)
}

func (u *unpacker) hardLink(at place, name string, h *tar.Header) error {
	target, err := entryName(h.Linkname)
	if err != nil {
		return fmt.Errorf("hard link: %w", err)
	}
	if u.left[target] {
		return u.leaveOut(name)
	}
	dir, err := tree.OpenBeneath(u.root, path.Dir(target), unix.O_DIRECTORY, 0)
	if err != nil {
		return fmt.Errorf("hard link: %w", err)
	}
	defer dir.Close()
	if err := unix.Linkat(int(dir.Fd()), path.Base(target), at.fd(), at.base, 0); err != nil {
		return fmt.Errorf("hard link to %.200q: %w", target, err)
	}
	return nil
}

func fifo(at place, h *tar.Header) error {
	mode := uint32(h.Mode & 0o777)
	if err := unix.Mknodat(at.fd(), at.base, unix.S_IFIFO|mode, 0); err != nil {
		return os.NewSyscallError("mknodat", err)
	}
	// The umask has applied. Fchmodat would follow a symbolic link, but this is the new FIFO.
	return errors.Join(at.setOwner(h), unix.Fchmodat(at.fd(), at.base, mode, 0))
}

func setOpaque(at place) error {
	f, err := at.openDir()
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fsetxattr(int(f.Fd()), opaqueXattr, []byte("y"), 0)
}

// whiteout turns an archive's marker into the overlay's: a character device
// 0:0 for a removed name, an attribute for a directory that hides the lower
// one. A whiteout speaks of lower layers only, never of this layer's entries.
func whiteout(marker place) error {
	if marker.base == opaqueMarker {
		return setOpaque(place{marker.dir, "."})
	}
	if strings.HasPrefix(marker.base, metaPrefix) {
		return nil // bookkeeping of another union file system
	}
	at := place{marker.dir, strings.TrimPrefix(marker.base, whiteoutPrefix)}
	if at.base == "" || at.base == "." || at.base == ".." {
		return errors.New("whiteout with an empty name")
	}
	err := unix.Mknodat(at.fd(), at.base, unix.S_IFCHR, 0)
	if err != unix.EEXIST {
		return os.NewSyscallError("mknodat", err)
	}
	// It is an entry of this layer, or the same whiteout twice.
	kind, err := at.kind()
	if kind == unix.S_IFDIR {
		return setOpaque(at)
	}
	return err
}
