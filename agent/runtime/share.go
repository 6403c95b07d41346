package runtime

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// What containers without limits of their own can take of a machine. Without a
// bound one of them that forks without end, or fills the memory, takes the agent,
// the servers and all other pods with it.
const (
	reservedMemory = 100 << 20 // bytes that pods leave alone, as Kubernetes does by default
	reservedTenth  = 10        // or one part in so many, where that is less
	containerShare = 8         // a container may have one in so many of all pods' processes
)

// MemoryForPods is how much of a machine's memory all pods together may use, bytes.
func MemoryForPods(total int64) int64 { return total - min(reservedMemory, total/reservedTenth) }

// podsShare is what all pods of this machine may take together.
func podsShare(hugePages int64) (Resources, error) {
	var si unix.Sysinfo_t
	if err := unix.Sysinfo(&si); err != nil {
		return Resources{}, fmt.Errorf("memory size: %w", err)
	}
	r := Resources{MemoryLimit: MemoryForPods(int64(si.Totalram)*int64(si.Unit) - hugePages)}
	// Threads count as processes do, and the kernel has a bound for each.
	for _, name := range []string{"pid_max", "threads-max"} {
		b, err := os.ReadFile("/proc/sys/kernel/" + name)
		if err != nil {
			return r, err
		}
		n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
		if err != nil {
			return r, fmt.Errorf("read %s: %w", name, err)
		}
		if n = n / 4 * 3; r.PidsLimit == 0 || n < r.PidsLimit {
			r.PidsLimit = n
		}
	}
	return r, nil
}

// bound limits what all pods take together, and finds the limit of processes for
// each container.
func (r *Runtime) bound() error {
	share, err := podsShare(r.huge.total())
	if err != nil {
		return err
	}
	if r.containerPids = r.cfg.ContainerPids; r.containerPids == 0 {
		r.containerPids = share.PidsLimit / containerShare
	}
	if r.share = share; r.cfg.Scope != nil {
		return nil // see prepareRoot
	}
	if err := r.root.Create(share); !errors.Is(err, unix.EINVAL) {
		return err
	}
	// Huge pages were released, and cgroup v1 raises a memory limit in another order.
	return errors.Join(r.root.Resize(cgroup.Memory, share), r.root.Create(share))
}

// Memory returns how much of the memory a pod holds, or all pods together where
// podUID is empty, with their files in memory, and the limit of it; bytes, 0 = none.
func (r *Runtime) Memory(podUID string) (held, limit int64, err error) {
	groups, err := r.groupsOf(podUID)
	if err != nil {
		return 0, 0, err
	}
	for _, group := range groups {
		s, err := group.Stats()
		if err != nil {
			return 0, 0, err
		}
		held, limit = held+int64(s.MemoryHeld), int64(s.MemoryLimit)
	}
	return held, limit, nil
}

// PIDs returns how many processes and threads a pod has, or all pods together where podUID is "",
// and the limit for all of them.
func (r *Runtime) PIDs(podUID string) (used, limit int64, err error) {
	groups, err := r.groupsOf(podUID)
	if err != nil {
		return 0, 0, err
	}
	for _, group := range groups {
		s, err := group.Stats()
		if err != nil {
			return 0, 0, err
		}
		used += int64(s.Pids)
	}
	return used, r.share.PidsLimit, nil
}

// groupsOf returns the cgroup of a pod, or those around all pods where podUID is "".
func (r *Runtime) groupsOf(podUID string) ([]cgroup.Group, error) {
	if podUID == "" {
		return slices.DeleteFunc(r.roots(), func(g cgroup.Group) bool { return !g.Exists() }), nil
	}
	p, err := r.get(podUID)
	if err != nil {
		return nil, err
	}
	return []cgroup.Group{p.group()}, nil
}
