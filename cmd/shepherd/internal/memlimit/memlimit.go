// Package memlimit finds the memory limit of the calling process's cgroup, in version 1 or 2.
package memlimit

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// None is the limit of a process that has none.
const None = math.MaxInt64

// Read returns the lowest limit of the process's cgroup and its ancestors, in bytes. root is the
// root of the file system. memory.high counts as a limit: beyond it the kernel stalls the process.
func Read(root fs.FS) (int64, error) {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if errors.Is(err, fs.ErrNotExist) {
		return None, nil // a kernel without cgroups
	}
	if err != nil {
		return None, err
	}
	table, err := fs.ReadFile(root, "proc/self/mountinfo")
	if err != nil {
		return None, err
	}
	mounts, err := mountinfo.GetMountsFromReader(bytes.NewReader(table), nil)
	if err != nil {
		return None, err
	}
	limit := int64(None)
	dirs, v1 := directories(string(groups), mounts)
	files, prefix := []string{"memory.max", "memory.high"}, ""
	if v1 { // this line includes all ancestors, also those that are not mounted
		dirs, files, prefix = dirs[:min(1, len(dirs))], []string{"memory.stat"}, "hierarchical_memory_limit "
	}
	for _, dir := range dirs {
		for _, file := range files {
			n, err := readNumber(root, path.Join(dir, file), prefix)
			if err != nil {
				return None, err
			}
			limit = min(limit, n)
		}
	}
	return limit, nil
}

// readNumber reads the first line with the prefix. Without file or line, there is no limit.
func readNumber(root fs.FS, name, prefix string) (int64, error) {
	text, err := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
	if errors.Is(err, fs.ErrNotExist) {
		return None, nil
	}
	if err != nil {
		return None, err
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), prefix); ok && value != "max" {
			n, err := strconv.ParseUint(value, 10, 64)
			if err != nil {
				return None, fmt.Errorf("%s: %w", name, err)
			}
			return int64(min(n, None)), nil
		}
	}
	return None, nil
}

// directories returns the mounted directories of the process's memory cgroup and its ancestors.
func directories(groups string, mounts []*mountinfo.Info) (dirs []string, v1 bool) {
	fsType, group := "", ""
	for line := range strings.Lines(groups) {
		switch fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); {
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), "memory"):
			fsType, group = "cgroup", fields[2]
		case fields[1] == "" && fsType == "":
			fsType, group = "cgroup2", fields[2]
		}
	}
	for _, m := range mounts {
		if m.FSType != fsType || fsType == "cgroup" && !slices.Contains(strings.Split(m.VFSOptions, ","), "memory") {
			continue
		}
		// A container may see only its own part of the hierarchy.
		below, ok := strings.CutPrefix(group+"/", strings.TrimSuffix(m.Root, "/")+"/")
		if !ok || strings.HasPrefix(below, "../") {
			continue
		}
		for dir := path.Clean("/" + below); ; dir = path.Dir(dir) {
			if dirs = append(dirs, path.Join(m.Mountpoint, dir)); dir == "/" {
				break
			}
		}
	}
	return dirs, fsType == "cgroup"
}
