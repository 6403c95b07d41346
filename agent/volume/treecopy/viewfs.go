package treecopy

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// cacheTime is how long the kernel may keep names and attributes. They never change.
const cacheTime = 24 * time.Hour

// FileSystem returns the View as a read-only FUSE file system, for one mount and one walk from the top.
//
// Two files with the same inode number and ctime have the same content, also in different Views.
// So a reader may skip what it has read in an earlier round, or for an earlier backup.
func (v *View) FileSystem() fuse.RawFileSystem {
	return viewFS{RawFileSystem: fuse.NewDefaultRawFileSystem(), view: v, topListed: new(atomic.Bool)}
}

// viewFS derives the ID of a FUSE node from its index in View.nodes.
type viewFS struct {
	fuse.RawFileSystem
	view *View
	// topListed says that the reader has got the names of the top directory's extended attributes.
	topListed *atomic.Bool
}

func (f viewFS) node(id uint64) node { return f.view.nodes[id-fuse.FUSE_ROOT_ID] }

// number returns an inode number that changes with each boot. After a power cut, a file can have new data
// and its old ctime, because fdatasync does not write timestamps.
func (f viewFS) number(n *inode) uint64 {
	salt := fnv.New64a()
	salt.Write(binary.BigEndian.AppendUint64(nil, n.id.device))
	salt.Write(f.view.bootID)
	return n.id.number ^ salt.Sum64()
}

func (f viewFS) attributes(n *inode) fuse.Attr {
	ctime := n.ctime
	if !n.settled && n.mode&unix.S_IFMT == unix.S_IFREG { // its ctime may outlast its content
		ctime = unix.NsecToTimespec(f.view.copier.result.Time.UnixNano())
	}
	return fuse.Attr{
		Ino: f.number(n), Mode: n.mode, Nlink: uint32(n.links), Size: uint64(n.size), Rdev: uint32(n.device),
		Owner: fuse.Owner{Uid: n.uid, Gid: n.gid},
		Atime: uint64(n.atime.Sec), Atimensec: uint32(n.atime.Nsec),
		Mtime: uint64(n.mtime.Sec), Mtimensec: uint32(n.mtime.Nsec),
		Ctime: uint64(ctime.Sec), Ctimensec: uint32(ctime.Nsec),
	}
}

func (f viewFS) describeChild(dir node, child int, out *fuse.EntryOut) {
	out.NodeId = uint64(dir.firstChild) + uint64(child) + fuse.FUSE_ROOT_ID
	out.Attr = f.attributes(dir.children[child].inode)
	out.SetEntryTimeout(cacheTime)
	out.SetAttrTimeout(cacheTime)
}

func (f viewFS) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	dir := f.node(in.NodeId)
	child, found := slices.BinarySearchFunc(dir.children, name, func(e entry, name string) int {
		return strings.Compare(e.name, name)
	})
	if !found {
		return fuse.ENOENT
	}
	f.describeChild(dir, child, out)
	return fuse.OK
}

func (f viewFS) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = f.attributes(f.node(in.NodeId).inode)
	out.SetTimeout(cacheTime)
	return fuse.OK
}

func (f viewFS) Readlink(_ <-chan struct{}, in *fuse.InHeader) ([]byte, fuse.Status) {
	return []byte(f.node(in.NodeId).inode.target), fuse.OK
}

// OpenDir does not return ENOSYS, because the kernel would then cache each directory's entries. In older kernels
// that cache has a race between two readers, and restic's scanner reads beside its archiver.
func (viewFS) OpenDir(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.OK }

func (f viewFS) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, list *fuse.DirEntryList) fuse.Status {
	dir := f.node(in.NodeId)
	for child := in.Offset; child < uint64(len(dir.children)); child++ {
		e := dir.children[child]
		out := list.AddDirLookupEntry(fuse.DirEntry{Name: e.name, Mode: e.inode.mode, Ino: f.number(e.inode)})
		if out == nil {
			break
		}
		f.describeChild(dir, int(child), out)
	}
	return fuse.OK
}

// Open and Flush tell the kernel to succeed without asking, which saves three requests for each file.
func (viewFS) Open(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.ENOSYS }
func (viewFS) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status              { return fuse.ENOSYS }

func (f viewFS) Read(_ <-chan struct{}, in *fuse.ReadIn, buffer []byte) (fuse.ReadResult, fuse.Status) {
	n := f.node(in.NodeId)
	offset := min(int64(in.Offset), n.inode.size)
	data := buffer[:min(int64(in.Size), n.inode.size-offset)]
	if f.view.read(n, data, offset) != nil {
		return nil, fuse.EIO // View.Err has the cause
	}
	return fuse.ReadResultData(data), fuse.OK
}

// ListXAttr costs a request for each file, because the kernel caches no list. ENOSYS ends those requests for the
// whole mount, and readers take that as an empty list. So ENOSYS is the response once only empty lists remain.
// In most volumes only the top directory has an attribute, the mark of fsGroup, and a walk lists that directory first.
func (f viewFS) ListXAttr(_ <-chan struct{}, in *fuse.InHeader, buffer []byte) (uint32, fuse.Status) {
	isTop := in.NodeId == fuse.FUSE_ROOT_ID
	topIsDone := f.topListed.Load() || len(f.view.source.top.inode.xattrs) == 0
	if !isTop && topIsDone && !f.view.xattrsBelowTop {
		return 0, fuse.ENOSYS
	}
	var names strings.Builder
	for _, x := range f.node(in.NodeId).inode.xattrs {
		names.WriteString(x.name + "\x00")
	}
	size, status := sized(buffer, names.String())
	if isTop && status == fuse.OK {
		f.topListed.Store(true)
	}
	return size, status
}

func (f viewFS) GetXAttr(_ <-chan struct{}, in *fuse.InHeader, name string, buffer []byte) (uint32, fuse.Status) {
	for _, x := range f.node(in.NodeId).inode.xattrs {
		if x.name == name {
			return sized(buffer, x.value)
		}
	}
	return 0, fuse.ENOATTR
}

// sized returns the size of a value also if the buffer is too small for it.
func sized(buffer []byte, value string) (uint32, fuse.Status) {
	if copy(buffer, value) < len(value) {
		return uint32(len(value)), fuse.ERANGE
	}
	return uint32(len(value)), fuse.OK
}
