package shim

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"
)

// createNodes makes the device nodes of device plugins. It runs before volumes are mounted, so no
// link of the image can lead it to a file of the host.
func createNodes(s *ContainerSpec, files containerFiles) error {
	var user *identity
	for _, n := range s.Nodes {
		if user == nil && (n.UID == nil || n.GID == nil) {
			id, err := s.identity(files.read)
			if err != nil {
				return step("find user", err)
			}
			user = &id
		}
		if n.UID == nil {
			n.UID = &user.uid
		}
		if n.GID == nil {
			n.GID = &user.gid
		}
		if err := n.create(files.root, s.FirstID); err != nil {
			return step("create device "+n.Path, err)
		}
	}
	return nil
}

// create replaces what the image or a privileged container's /dev has at the path.
func (n DeviceNode) create(root rootDir, firstID uint32) error {
	parent, name := path.Split(path.Clean(n.Path))
	if err := root.mkdirAll(parent); err != nil {
		return err
	}
	return root.inParent(parent, func(dir int) error {
		if err := unix.Unlinkat(dir, name, 0); err != nil && err != unix.ENOENT {
			return fmt.Errorf("replace the existing file: %w", err)
		}
		if err := unix.Mknodat(dir, name, n.Mode&unix.S_IFMT, int(n.Number)); err != nil {
			return fmt.Errorf("mknod: %w", err)
		}
		return errors.Join(unix.Fchownat(dir, name, int(firstID+*n.UID), int(firstID+*n.GID), unix.AT_SYMLINK_NOFOLLOW),
			unix.Fchmodat(dir, name, n.Mode&0o777, 0))
	})
}
