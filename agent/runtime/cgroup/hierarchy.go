package cgroup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// needed are the controllers that a pod's limits and accounting use.
var needed = []string{"cpu", "memory", "pids"}

// Hybrid is the key in Group.Others of a cgroup v2 mount beside those of v1. systemd finds a unit's
// processes there, and may move them to the unit's groups in v1. So containers must leave the agent's unit.
const Hybrid = "unified"

// hierarchyNames are the mount options that say what a v1 hierarchy is for.
var hierarchyNames = []string{
	"blkio", "cpu", "cpuacct", "cpuset", "devices", "freezer", HugeTLB, "memory", "misc", "net_cls", "net_prio", "perf_event", "pids", "rdma", "name=systemd",
}

// ErrNoControllers: neither a v2 mount with the cpu, memory and pids
// controllers nor v1 mounts of all of them were found.
var ErrNoControllers = errors.New("pods need cgroup controllers")

// Hierarchy says where the machine's control groups are mounted.
type Hierarchy struct {
	unified string            // v2 mount point, "" when v1 is used
	v1      map[string]string // "cpu,cpuacct" -> mount point
	others  map[string]string // the same for hierarchies without a needed controller
	hugetlb string            // v1 mount point of that controller, or ""
	devices string            // v1 mount point of that controller, or ""
}

// Detect finds the hierarchies of this process's mount namespace, v2 first.
func Detect() (*Hierarchy, error) {
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("find cgroups: %w", err)
	}
	defer f.Close()
	return detect(f)
}

func detect(table io.Reader) (*Hierarchy, error) {
	mounts, err := mountinfo.GetMountsFromReader(table, mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return nil, fmt.Errorf("read mounts: %w", err)
	}
	v1, others := map[string]string{}, map[string]string{}
	var v2 []string
	var devices, hugetlb string
	mounted := false
	for _, m := range mounts {
		point := m.Mountpoint
		switch m.FSType {
		case "cgroup2":
			has, err := enabled(filepath.Join(point, "cgroup.controllers"))
			if err == nil && containsAll(has, needed) {
				return &Hierarchy{unified: point}, nil
			}
			v2, mounted = append(v2, has...), true
			if others[Hybrid] == "" {
				others[Hybrid] = point
			}
		case "cgroup":
			mounted = true
			var names []string
			for o := range strings.SplitSeq(m.VFSOptions, ",") {
				if o == HugeTLB && hugetlb == "" {
					hugetlb = point
				}
				if o == "devices" && devices == "" {
					devices = point
				}
				if slices.Contains(hierarchyNames, o) {
					names = append(names, strings.TrimPrefix(o, "name="))
				}
			}
			into := others
			if slices.ContainsFunc(names, func(c string) bool { return c == "cpuacct" || slices.Contains(needed, c) }) {
				into = v1
			}
			if key := strings.Join(names, ","); key != "" && into[key] == "" {
				into[key] = point
			}
		}
	}
	h := &Hierarchy{v1: v1, others: others, devices: devices, hugetlb: hugetlb}
	for _, c := range needed {
		if controllerDir(v1, c) == "" {
			return nil, explainMissing(v1, v2, mounted)
		}
	}
	return h, nil
}

// V2 tells whether the unified hierarchy is used.
func (h *Hierarchy) V2() bool { return h.unified != "" }

// Group names the group at path (relative to the mount points). It need not exist.
func (h *Hierarchy) Group(path string) Group {
	if h.V2() {
		return Group{Unified: filepath.Join(h.unified, path), depth: strings.Count(filepath.Clean(path), "/") + 1}
	}
	return Group{V1: h.v1, Others: h.others, Devices: h.devices}.Child(path)
}

// controllerDir finds the directory of the hierarchy that carries a controller.
func controllerDir(v1 map[string]string, controller string) string {
	for key, dir := range v1 {
		if slices.Contains(strings.Split(key, ","), controller) {
			return dir
		}
	}
	return ""
}

func enabled(path string) ([]string, error) {
	b, err := os.ReadFile(path)
	return strings.Fields(string(b)), err
}

func containsAll(have, want []string) bool {
	for _, w := range want {
		if !slices.Contains(have, w) {
			return false
		}
	}
	return true
}
