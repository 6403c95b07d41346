package runtime

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// pluginGeneration is the first one of shims with device nodes, hooks, and nosuid and nodev mounts.
const pluginGeneration = 7

// DeviceNode is a device that a container gets from a device plugin.
type DeviceNode = shim.DeviceNode

// checkNodes refuses invalid nodes, and what an older shim would silently drop.
func checkNodes(c *ContainerConfig, generation int) error {
	needed := len(c.Nodes) > 0 || c.Hooks != nil
	for _, m := range c.Mounts {
		needed = needed || m.NoSuid || m.NoDev
	}
	if needed && generation < pluginGeneration {
		return errors.New("shepherd-shim is older than the agent and does not support device plugins: upgrade it")
	}
	for _, n := range c.Nodes {
		if kind := n.Mode & unix.S_IFMT; !path.IsAbs(n.Path) || kind != unix.S_IFCHR && kind != unix.S_IFBLK && kind != unix.S_IFIFO {
			return fmt.Errorf("%w: device %q with mode %#o", ErrInvalid, n.Path, n.Mode)
		}
	}
	return nil
}

// nodeGrants returns what the device cgroup must allow for the nodes.
func nodeGrants(nodes []DeviceNode) (grants []cgroup.Grant) {
	for _, n := range nodes {
		if kind := n.Mode & unix.S_IFMT; kind != unix.S_IFIFO {
			grants = append(grants, cgroup.Grant{Block: kind == unix.S_IFBLK, Number: n.Number, Read: n.Read, Write: n.Write})
		}
	}
	return grants
}
