package treecopy

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// build stages the trees, and makes the targets. It can use paths, because it made all their directories.
func (c *copier) build(ctx context.Context) error {
	if err := c.stage(ctx); err != nil {
		return err
	}
	for _, s := range c.sources {
		if err := c.create(ctx, &s.top, s.Target, map[*inode]string{}); err != nil {
			return err
		}
	}
	return nil
}

// create makes an entry at path. linked has the first path of each inode that has several.
func (c *copier) create(ctx context.Context, e *entry, path string, linked map[*inode]string) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	n := e.inode
	if first, ok := linked[n]; ok {
		return os.Link(first, path)
	}
	if err := c.need(tree.Usage{Files: 1}); err != nil {
		return err
	}
	kind := n.mode & unix.S_IFMT
	switch kind {
	case unix.S_IFDIR:
		err = os.Mkdir(path, 0o700)
	case unix.S_IFREG:
		err = os.Rename(c.objectPath(n.object), path)
	case unix.S_IFLNK:
		err = os.Symlink(n.target, path)
	default:
		err = os.NewSyscallError("mknod", unix.Mknod(path, kind|0o600, int(n.device)))
	}
	if err != nil {
		return err
	}
	if n.hasHardLinks() {
		linked[n] = path
	}
	for i := range e.children {
		if err := c.create(ctx, &e.children[i], path+"/"+e.children[i].name, linked); err != nil {
			return err
		}
	}
	// This comes after the children, which would inherit an ACL and change the times.
	if err := n.setAttributes(unix.AT_FDCWD, path); err != nil {
		return fmt.Errorf("set the attributes of %.200q: %w", path, err)
	}
	return nil
}

// setAttributes begins with the owner, whose change clears setuid bits and capabilities.
func (n *inode) setAttributes(dir int, name string) error {
	if err := unix.Fchownat(dir, name, int(n.uid), int(n.gid), unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if n.mode&unix.S_IFMT != unix.S_IFLNK {
		if err := unix.Fchmodat(dir, name, n.mode&^unix.S_IFMT, 0); err != nil {
			return err
		}
	}
	for _, x := range n.xattrs {
		if err := unix.Lsetxattr(pathAt(dir, name), x.name, []byte(x.value), 0); err != nil {
			return fmt.Errorf("%q: %w", x.name, err)
		}
	}
	return unix.UtimesNanoAt(dir, name, []unix.Timespec{n.atime, n.mtime}, unix.AT_SYMLINK_NOFOLLOW)
}
