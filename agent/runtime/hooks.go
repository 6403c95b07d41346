package runtime

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	oci "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// Hooks are the OCI hooks of a container: programs of the host that run as root.
type Hooks = shim.Hooks

// Hook is one of them.
type Hook = shim.Hook

// prepareHooks adds the hooks to the spec, and makes the attempt's directory their bundle. The caller
// must call release when the shim has responded, also after an error.
func (p *pod) prepareHooks(c *ContainerConfig, s *shim.ContainerSpec) (release func(), err error) {
	var namespaces []*os.File
	release = func() {
		for _, f := range namespaces {
			f.Close()
		}
	}
	if c.Hooks == nil {
		return release, nil
	}
	s.Hooks = new(*c.Hooks)
	s.Hooks.ID, s.Hooks.HostNamespaces = p.uid()+"-"+groupName(c.Name, c.Attempt), nil
	for _, kind := range []string{"net", "ipc", "uts"} {
		f, err := os.Open("/proc/thread-self/ns/" + kind) // the main thread may have been left in another one
		if err != nil {
			return release, err
		}
		namespaces = append(namespaces, f)
		s.Hooks.HostNamespaces = append(s.Hooks.HostNamespaces, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()))
	}
	text, err := json.Marshal(bundleConfig(s))
	return release, errors.Join(err, os.WriteFile(filepath.Join(s.StateDir, "config.json"), text, 0o600))
}

// bundleConfig has the parts of an OCI configuration that hooks read. Nothing else reads it.
func bundleConfig(s *shim.ContainerSpec) oci.Spec {
	config := oci.Spec{
		Version: shim.OCIVersion, Annotations: s.Hooks.Annotations, Linux: &oci.Linux{},
		Root:    &oci.Root{Path: s.Rootfs, Readonly: s.ReadOnlyRoot},
		Process: &oci.Process{Args: s.Args, Env: s.Env, Cwd: s.Cwd, Terminal: s.TTY},
	}
	for _, m := range s.Mounts {
		config.Mounts = append(config.Mounts, oci.Mount{Destination: m.Target, Type: m.Type, Source: m.Source})
	}
	return config
}
