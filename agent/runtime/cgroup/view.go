package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// otherV2 are the controllers of cgroup v2 that a container sees, although they limit nothing.
var otherV2 = []string{"cpuset", "io", HugeTLB, "rdma", "misc"}

// Complete gives an existing group the controllers that Create leaves out. Programs expect all of
// them: without cpuset, OpenJDK 17 ignores its memory limit. The group is usable after an error.
func (g Group) Complete() error {
	if g.Unified != "" {
		available, err := enabled(filepath.Join(g.mountPoint(), "cgroup.controllers"))
		if err != nil {
			return err
		}
		return g.delegate(slices.DeleteFunc(available, func(c string) bool { return !slices.Contains(otherV2, c) }))
	}
	var errs []error
	for key, dir := range g.optionalDirs() {
		if err := makeDir(key, dir); err != nil {
			errs = append(errs, err, g.rmdir(dir)) // a cpuset without CPUs takes no process
		}
	}
	return errors.Join(errs...)
}

// optionalDirs are the group's directories in the v1 hierarchies that Create leaves out.
func (g Group) optionalDirs() map[string]string {
	dirs := map[string]string{}
	maps.Copy(dirs, g.Others)
	if g.Devices != "" && controllerDir(dirs, "devices") == "" && controllerDir(g.V1, "devices") == "" { // from an older agent
		dirs["devices"] = g.Devices
	}
	maps.DeleteFunc(dirs, func(key, _ string) bool { return g.V1[key] != "" })
	return dirs
}

// Dirs returns the directories that a member of the group is in, by their paths below a container's
// /sys/fs/cgroup: "" for cgroup v2, and names such as "cpu,cpuacct" for v1.
func (g Group) Dirs() map[string]string {
	if g.Unified != "" {
		return map[string]string{"": g.Unified}
	}
	dirs := g.optionalDirs()
	maps.DeleteFunc(dirs, func(_, dir string) bool { _, err := os.Lstat(dir); return err != nil })
	maps.Copy(dirs, g.V1)
	return dirs
}

// Root returns the group at the mount point of cgroup v2. For v1 it returns g.
func (g Group) Root() Group {
	if g.Unified == "" {
		return g
	}
	return Group{Unified: g.mountPoint()}
}

func (g Group) mountPoint() string {
	dir := g.Unified
	for dir != "/" {
		if _, err := os.Lstat(filepath.Join(dir, "../cgroup.controllers")); err != nil {
			break
		}
		dir = filepath.Dir(dir)
	}
	return dir
}

// makeDir creates a directory and its parents in the hierarchy with that key.
func makeDir(key, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create cgroup: %w", err)
	}
	if !slices.Contains(strings.Split(key, ","), "cpuset") {
		return nil
	}
	for _, file := range []string{"cpuset.mems", "cpuset.cpus"} {
		if _, err := inherit(dir, file); err != nil {
			return fmt.Errorf("create cpuset: %w", err)
		}
	}
	return nil
}

// inherit fills an empty file of a v1 cpuset from the nearest ancestor that has a value.
func inherit(dir, file string) (value string, err error) {
	b, err := os.ReadFile(filepath.Join(dir, file))
	if value = strings.TrimSpace(string(b)); err != nil || value != "" {
		return value, err
	}
	if value, err = inherit(filepath.Dir(dir), file); err != nil {
		return "", err
	}
	return value, write(filepath.Join(dir, file), value)
}

// Beside returns the group that a further process of the container with this first process joins.
// That is g, unless the container has enabled controllers of cgroup v2 below it, as systemd does.
// Then g takes no process.
func (g Group) Beside(pid int) (Group, error) {
	if g.Unified == "" {
		return g, nil
	}
	if below, err := enabled(filepath.Join(g.Unified, "cgroup.subtree_control")); err != nil || len(below) == 0 {
		return g, err
	}
	found := g
	err := filepath.WalkDir(g.Unified, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return ignoreGone(err)
		}
		if members, err := enabled(filepath.Join(path, "cgroup.procs")); err == nil && slices.Contains(members, strconv.Itoa(pid)) {
			found = Group{Unified: path}
			return fs.SkipAll
		}
		return nil
	})
	return found, err
}
