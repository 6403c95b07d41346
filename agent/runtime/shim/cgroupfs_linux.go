package shim

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"golang.org/x/sys/unix"
)

const cgroupDir = "/sys/fs/cgroup"

// kernelAttrs are the attributes of /sys and of the cgroup mounts.
func (s *ContainerSpec) kernelAttrs() int {
	if s.Privileged {
		return hidden
	}
	return hidden | unix.MOUNT_ATTR_RDONLY
}

// openCgroups takes the container's cgroups as detached mounts, by their paths below cgroupDir.
func openCgroups(s *ContainerSpec) (map[string]int, error) {
	group := s.Cgroup
	if s.HostCgroupNS { // /proc/self/cgroup then has the whole path
		group = group.Root()
	}
	trees := map[string]int{}
	for name, dir := range group.Dirs() {
		if name == cgroup.Hybrid { // runc does not show it
			continue
		}
		fd, err := cloneTree(unix.AT_FDCWD, dir, 0, uint64(s.kernelAttrs()))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir, err)
		}
		trees[name] = fd
	}
	return trees, nil
}

// mountCgroups lays out cgroupDir as runc does.
func mountCgroups(s *ContainerSpec, root rootDir, trees map[string]int) error {
	if unified, ok := trees[""]; ok {
		return attachAt(root, cgroupDir, unified)
	}
	dir, err := newFS("tmpfs", hidden, option{"mode", "755"})
	if err != nil {
		return err
	}
	if err := attachAt(root, cgroupDir, dir); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(trees)) {
		if err := attachAt(root, cgroupDir+"/"+name, trees[name]); err != nil {
			return err
		}
		if !strings.Contains(name, ",") {
			continue
		}
		for controller := range strings.SplitSeq(name, ",") {
			if err := unix.Symlink(name, cgroupDir+"/"+controller); err != nil {
				return fmt.Errorf("link %s: %w", controller, err)
			}
		}
	}
	return unix.MountSetattr(-1, cgroupDir, 0, &unix.MountAttr{Attr_set: uint64(s.kernelAttrs())})
}
