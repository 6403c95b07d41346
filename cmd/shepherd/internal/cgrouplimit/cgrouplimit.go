// Package cgrouplimit finds the memory and CPU limits of the calling process's cgroup, in version 1 or 2.
package cgrouplimit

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

// Limits are the lowest limits of a cgroup and its ancestors.
type Limits struct {
	// Memory is in bytes. memory.high counts as a limit: beyond it the kernel stalls the process.
	Memory int64
	// CPUQuota says that the kernel stops the process when it has used its CPU time for a period.
	CPUQuota bool
}

// Read returns the limits of the process, or none with an error. root is the root of the file system.
func Read(root fs.FS) (Limits, error) {
	none := Limits{Memory: None}
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if errors.Is(err, fs.ErrNotExist) {
		return none, nil // a kernel without cgroups
	}
	if err != nil {
		return none, err
	}
	table, err := fs.ReadFile(root, "proc/self/mountinfo")
	if err != nil {
		return none, err
	}
	mounts, err := mountinfo.GetMountsFromReader(bytes.NewReader(table), nil)
	if err != nil {
		return none, err
	}
	dirs, v1 := directories("memory", string(groups), mounts)
	files, prefix := []string{"memory.max", "memory.high"}, ""
	if v1 { // this line includes all ancestors, also those that are not mounted
		dirs, files, prefix = dirs[:min(1, len(dirs))], []string{"memory.stat"}, "hierarchical_memory_limit "
	}
	memory, err := lowest(root, dirs, files, prefix)
	if err != nil {
		return none, err
	}
	dirs, v1 = directories("cpu", string(groups), mounts)
	if files = []string{"cpu.max"}; v1 {
		files = []string{"cpu.cfs_quota_us"}
	}
	quota, err := lowest(root, dirs, files, "")
	if err != nil {
		return none, err
	}
	return Limits{Memory: memory, CPUQuota: quota != None}, nil
}

// lowest returns the lowest number in those files of the directories.
func lowest(root fs.FS, dirs, files []string, prefix string) (int64, error) {
	limit := int64(None)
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

// readNumber reads the first word after the prefix, in the first line that has it. Without file or line, there is no limit.
func readNumber(root fs.FS, name, prefix string) (int64, error) {
	text, err := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
	if errors.Is(err, fs.ErrNotExist) {
		return None, nil
	}
	if err != nil {
		return None, err
	}
	for line := range strings.Lines(string(text)) {
		rest, ok := strings.CutPrefix(strings.TrimSpace(line), prefix)
		if value, _, _ := strings.Cut(rest, " "); ok && value != "max" && value != "-1" {
			n, err := strconv.ParseUint(value, 10, 64)
			if err != nil {
				return None, fmt.Errorf("%s: %w", name, err)
			}
			return int64(min(n, None)), nil
		}
	}
	return None, nil
}

// directories returns the mounted directories of the process's cgroup for a controller, and of its ancestors.
func directories(controller, groups string, mounts []*mountinfo.Info) (dirs []string, v1 bool) {
	fsType, group := "", ""
	for line := range strings.Lines(groups) {
		switch fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); {
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), controller):
			fsType, group = "cgroup", fields[2]
		case fields[1] == "" && fsType == "":
			fsType, group = "cgroup2", fields[2]
		}
	}
	for _, m := range mounts {
		if m.FSType != fsType || fsType == "cgroup" && !slices.Contains(strings.Split(m.VFSOptions, ","), controller) {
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
