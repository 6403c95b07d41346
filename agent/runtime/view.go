package runtime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
	"golang.org/x/sys/unix"
)

// usesHostCgroupNS reports whether the container stays in the host's cgroup namespace. A privileged
// one does under containerd, and with cgroup v1 all do. Here the others stay only if they mount the
// host's cgroups, where they would take the root for their own group.
func (p *pod) usesHostCgroupNS(c *ContainerConfig) bool {
	mountsCgroups := func(m Mount) bool { return m.Type == "bind" && mounts.Within(m.Source, "/sys/fs/cgroup") }
	hasUserNamespace := p.record.FirstID != 0
	if hasUserNamespace || c.OwnCgroupNS {
		return false
	}
	if c.Privileged {
		return true
	}
	return p.root.Unified == "" && slices.ContainsFunc(c.Mounts, mountsCgroups)
}

// completeCgroup limits the devices of the container's new cgroup, and adds the controllers that
// only its programs read. Without a device cgroup, the container gets nodev mounts instead.
func (p *pod) completeCgroup(c *ContainerConfig, s *shim.ContainerSpec, allowed []cgroup.BlockDevice) error {
	err := s.Cgroup.GrantDevices(c.Privileged, allowed, nodeGrants(c.Nodes))
	if err != nil && slices.ContainsFunc(c.Devices, func(d Device) bool { return d.ReadOnly }) {
		return fmt.Errorf("set up the device cgroup: %w", err)
	}
	if err == nil {
		err = p.r.mknodErr
	}
	if err != nil && len(c.Nodes) > 0 {
		return fmt.Errorf("device %s needs a device cgroup and permission to create device nodes: %w", c.Nodes[0].Path, err)
	}
	s.OwnDevices = err == nil
	p.r.warnOnce("containers get nodev mounts and a read-only /dev/null, and cannot use /dev/net/tun", err)
	p.r.warnOnce("containers lack a cgroup controller, so their programs may miss their limits", s.Cgroup.Complete())
	return nil
}

// tryMknod returns why this process cannot create device nodes, as in a user namespace, or nil.
func (r *Runtime) tryMknod() error {
	dir, err := os.MkdirTemp(r.cfg.RunDir, ".mknod")
	if err != nil {
		return err
	}
	node := filepath.Join(dir, "null")
	if err = os.NewSyscallError("mknod", unix.Mknod(node, unix.S_IFCHR, int(unix.Mkdev(1, 3)))); err == nil {
		err = os.Remove(node)
	}
	return errors.Join(err, os.Remove(dir))
}

// warnOnce logs a shortcoming of the host, which every container start meets again.
func (r *Runtime) warnOnce(message string, err error) {
	if err == nil {
		return
	}
	if _, logged := r.warned.LoadOrStore(message, true); !logged {
		r.log.Warn(message, "error", err)
	}
}
