package treecopy

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// writebackBytes is how much of a file is written before its writeback begins.
const writebackBytes = 8 << 20

// target applies the sender's changes to the selected tree. It trusts none of them: the kernel resolves each
// parent beneath the root, without symlinks and mounts, and no call follows the last component.
type target struct {
	*lister
	quota quota

	root *os.File
	// dir is the parent of the latest path, and dirPath is its path.
	dir     *os.File
	dirPath string

	// file is the open regular file; nil for none.
	file      *os.File
	size      int64
	unflushed int
}

func (t *target) selectRoot(root *os.File) error {
	t.closeDir()
	t.root = root
	return t.closeFile()
}

func (t *target) closeDir() {
	if t.dir != nil {
		t.dir.Close() // read-only
		t.dir = nil
	}
}

func (t *target) closeFile() error {
	if t.file == nil {
		return nil
	}
	file := t.file
	t.file = nil
	return file.Close()
}

// abandon closes what a failed session has left open.
func (t *target) abandon() {
	t.closeDir()
	_ = t.closeFile() // the next session reads the file again
}

func (t *target) apply(ctx context.Context, f *frame) error {
	if f.kind == kindWrite || f.kind == kindZero || f.kind == kindCheck {
		if t.file == nil {
			return f.invalid()
		}
		if err := t.applyToFile(f); err != nil {
			return fmt.Errorf("%.200q: %w", t.file.Name(), err)
		}
		return nil
	}
	if err := t.closeFile(); err != nil {
		return err
	}
	name := f.text()
	isRoot := name == "." && f.kind == kindAttributes
	if t.root == nil || !isRoot && !isBelowRoot(name) {
		return f.invalid()
	}
	if err := t.applyToName(ctx, f, name); err != nil {
		return fmt.Errorf("%.200q: %w", name, err)
	}
	return nil
}

// isBelowRoot reports whether a path has only ordinary components.
func isBelowRoot(name string) bool {
	for component := range strings.SplitSeq(name, "/") {
		if component == "" || component == "." || component == ".." {
			return false
		}
	}
	return len(name) < maxPath
}

func (t *target) openDir(name string) (*os.File, error) {
	fd, err := unix.Openat2(int(t.root.Fd()), name, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// applyToName keeps the parent open for the next frame. Only a frame with another parent can remove that.
func (t *target) applyToName(ctx context.Context, f *frame, name string) (err error) {
	if parent := path.Dir(name); t.dir == nil || parent != t.dirPath {
		t.closeDir()
		if t.dir, err = t.openDir(parent); err != nil {
			return err
		}
		t.dirPath = parent
	}
	dir, base := int(t.dir.Fd()), path.Base(name)
	switch f.kind {
	case kindRemove:
		if err := f.end(); err != nil {
			return err
		}
		return tree.RemoveAt(ctx, t.dir, base)
	case kindMake:
		return t.make(f, dir, base)
	case kindLink:
		return t.link(f, dir, base)
	case kindAttributes:
		return t.setAttributes(f, dir, base)
	case kindCreate, kindOpen:
		return t.openFile(f, dir, name)
	}
	return f.invalid()
}

func (t *target) make(f *frame, dir int, base string) error {
	n := inode{mode: f.uint32(), device: f.number(math.MaxUint32), target: f.text()}
	if err := f.end(); err != nil {
		return err
	}
	if err := t.quota.take(pageSize); err != nil {
		return err
	}
	switch kind := n.mode & unix.S_IFMT; kind {
	case unix.S_IFDIR:
		return unix.Mkdirat(dir, base, 0o700)
	case unix.S_IFLNK:
		return unix.Symlinkat(n.target, dir, base)
	case unix.S_IFIFO, unix.S_IFSOCK, unix.S_IFCHR, unix.S_IFBLK:
		return unix.Mknodat(dir, base, kind|0o600, int(n.device))
	}
	return f.invalid()
}

func (t *target) link(f *frame, dir int, base string) error {
	existing := f.text()
	if f.end() != nil || !isBelowRoot(existing) {
		return f.invalid()
	}
	if err := t.quota.take(pageSize); err != nil {
		return err
	}
	from, err := t.openDir(path.Dir(existing))
	if err != nil {
		return err
	}
	defer from.Close() // read-only
	return unix.Linkat(int(from.Fd()), path.Base(existing), dir, base, 0)
}

// setAttributes also removes the extended attributes that the source has lost, or the file has inherited.
func (t *target) setAttributes(f *frame, dir int, base string) error {
	n := f.attributes()
	n.atime = f.time()
	if f.end() != nil || slices.ContainsFunc(n.xattrs, func(x xattr) bool { return belongsToNode(x.name) }) {
		return f.invalid()
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if !n.is(st.Mode & unix.S_IFMT) { // chmod would follow a symlink
		return f.invalid()
	}
	at := pathAt(dir, base)
	present, err := readXattrs(at)
	if err != nil {
		return err
	}
	for _, x := range present {
		if err := unix.Lremovexattr(at, x.name); err != nil && !errors.Is(err, unix.ENODATA) {
			return fmt.Errorf("remove the attribute %q: %w", x.name, err)
		}
	}
	if err := n.setAttributes(dir, base); err != nil {
		return fmt.Errorf("set its attributes: %w", err)
	}
	return nil
}

func (t *target) openFile(f *frame, dir int, name string) error {
	size := f.size()
	if err := f.end(); err != nil {
		return err
	}
	var st unix.Stat_t
	flags := uint64(unix.O_RDWR | unix.O_NOATIME | unix.O_NOFOLLOW | unix.O_CLOEXEC)
	how := unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS}
	if f.kind == kindCreate {
		how.Flags, how.Mode = flags|unix.O_CREAT|unix.O_EXCL, 0o600
		if err := t.quota.take(pageSize); err != nil {
			return err
		}
	} else {
		if err := unix.Fstatat(dir, path.Base(name), &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return err
		}
		if st.Mode&unix.S_IFMT != unix.S_IFREG { // the sender can make a device, and must not reach it
			return f.invalid()
		}
	}
	fd, err := unix.Openat2(dir, path.Base(name), &how)
	if err != nil {
		return err
	}
	t.file, t.size, t.unflushed = os.NewFile(uintptr(fd), name), size, 0
	if st.Size == size {
		return nil
	}
	return t.file.Truncate(size) // before the writes: XFS would fill the holes between writes that extend a file
}

func (t *target) applyToFile(f *frame) error {
	position := f.size()
	switch f.kind {
	case kindWrite:
		data := f.rest()
		if f.end() != nil || position+int64(len(data)) > t.size {
			return f.invalid()
		}
		return t.write(position, data)
	case kindZero:
		length := int64(f.number(maxWrite))
		if f.end() != nil || position+length > t.size {
			return f.invalid()
		}
		return t.zero(position, length)
	}
	digest := f.hash()
	if f.end() != nil || t.size == 0 || position > (t.size-1)/t.chunkSize() {
		return f.invalid()
	}
	_, hashes, err := t.readChunk(t.file, t.size, position)
	if err == nil && t.digestOf(hashes) != digest {
		err = fmt.Errorf("%w after byte %d; check the target's disk", ErrMismatch, position*t.chunkSize())
	}
	return err
}

func (t *target) write(offset int64, data []byte) error {
	if err := t.quota.take(int64(len(data))); err != nil {
		return err
	}
	if _, err := t.file.WriteAt(data, offset); err != nil {
		return err
	}
	if t.unflushed += len(data); t.unflushed < writebackBytes {
		return nil
	}
	t.unflushed = 0
	return unix.SyncFileRange(int(t.file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
}

// zero punches a hole, or writes zeros if the file system has no holes.
func (t *target) zero(offset, length int64) error {
	err := unix.Fallocate(int(t.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return t.write(offset, make([]byte, length))
	}
	return err
}
