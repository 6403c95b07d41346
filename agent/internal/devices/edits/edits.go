// Package edits turns the responses of device plugins into changes of a container, as the kubelet
// and containerd do together. What it cannot carry out is an error that names it.
package edits

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	"tags.cncf.io/container-device-interface/pkg/cdi"
	"tags.cncf.io/container-device-interface/pkg/parser"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// Edits are the merged responses for one container. The zero value changes nothing.
type Edits struct {
	// Env holds variables that the caller adds, unless the pod sets them.
	Env map[string]string
	// Warnings are for the pod's owner.
	Warnings []string

	mounts      map[string]*pluginapi.Mount      // by path in the container
	devices     map[string]*pluginapi.DeviceSpec // likewise
	annotations map[string]string
	cdiDevices  []string
	cdiDirs     []string
}

// Check returns what is invalid in a response.
func Check(r *pluginapi.ContainerAllocateResponse) error {
	for name, value := range r.Envs {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(value, "\x00") {
			return fmt.Errorf("variable %q is invalid", name)
		}
	}
	for _, m := range r.Mounts {
		if !path.IsAbs(m.HostPath) || target(m.ContainerPath) == "/" {
			return fmt.Errorf("mount of %q at %q: it needs an absolute host path, and a container path other than /", m.HostPath, m.ContainerPath)
		}
	}
	for _, d := range r.Devices {
		if !path.IsAbs(d.HostPath) || strings.Trim(d.Permissions, "rwm") != "" {
			return fmt.Errorf("device %q with permissions %q: it needs an absolute host path, and permissions from rwm", d.HostPath, d.Permissions)
		}
	}
	_, err := cdiNames(r)
	return err
}

func target(containerPath string) string { return path.Clean("/" + containerPath) }

// cdiNames returns the CDI devices of a response. Older plugins name them in annotations.
func cdiNames(r *pluginapi.ContainerAllocateResponse) ([]string, error) {
	_, names, err := cdi.ParseAnnotations(r.Annotations)
	slices.Sort(names)
	for _, d := range r.CdiDevices {
		if !parser.IsQualifiedName(d.Name) {
			return nil, fmt.Errorf("invalid CDI device name %q", d.Name)
		}
		names = append(names, d.Name)
	}
	return names, err
}

// Merge combines responses. In a conflict the first one wins. cdiDirs hold the CDI specs.
func Merge(responses []*pluginapi.ContainerAllocateResponse, cdiDirs []string) (*Edits, error) {
	e := &Edits{Env: map[string]string{}, annotations: map[string]string{}, cdiDirs: cdiDirs,
		mounts: map[string]*pluginapi.Mount{}, devices: map[string]*pluginapi.DeviceSpec{}}
	for _, r := range responses {
		for name, value := range r.Envs {
			keepFirst(e, e.Env, name, value, func(v string) string { return v })
		}
		for _, m := range r.Mounts {
			keepFirst(e, e.mounts, target(m.ContainerPath), m, (*pluginapi.Mount).GetHostPath)
		}
		for _, d := range r.Devices {
			keepFirst(e, e.devices, target(cmp.Or(d.ContainerPath, d.HostPath)), d, (*pluginapi.DeviceSpec).GetHostPath)
		}
		for key, value := range r.Annotations {
			e.annotations[key] = cmp.Or(e.annotations[key], value)
		}
		names, err := cdiNames(r)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !slices.Contains(e.cdiDevices, name) {
				e.cdiDevices = append(e.cdiDevices, name)
			}
		}
	}
	if e.Env["NVIDIA_VISIBLE_DEVICES"] != "" && len(e.cdiDevices) == 0 {
		e.Warnings = append(e.Warnings, "NVIDIA's device plugin expects NVIDIA's container runtime, so the container gets no driver: set the plugin's deviceListStrategy to cdi-cri")
	}
	return e, nil
}

func keepFirst[V any](e *Edits, all map[string]V, key string, value V, identity func(V) string) {
	if first, taken := all[key]; !taken {
		all[key] = value
	} else if identity(first) != identity(value) {
		e.Warnings = append(e.Warnings, fmt.Sprintf("Device plugins disagree about %s: using %q, not %q", key, identity(first), identity(value)))
	}
}

// Apply changes c. It reads the host's devices and the CDI specs as they are now.
func (e *Edits) Apply(c *runtime.ContainerConfig) error {
	for _, at := range slices.Sorted(maps.Keys(e.mounts)) {
		if slices.ContainsFunc(c.Mounts, func(m runtime.Mount) bool { return target(m.Target) == at }) {
			continue // the pod's own volume wins
		}
		m := e.mounts[at]
		if _, err := os.Stat(m.HostPath); errors.Is(err, fs.ErrNotExist) {
			if err := os.MkdirAll(m.HostPath, 0o755); err != nil {
				return fmt.Errorf("mount of a device plugin: %w", err)
			}
		}
		c.Mounts = append(c.Mounts, runtime.Mount{Type: "bind", Source: m.HostPath, Target: at, Volume: m.HostPath, ReadOnly: m.ReadOnly})
	}
	for _, at := range slices.Sorted(maps.Keys(e.devices)) {
		nodes, err := hostNodes(e.devices[at], at)
		if err != nil {
			return fmt.Errorf("device %s of a device plugin: %w", e.devices[at].HostPath, err)
		}
		c.Nodes = append(c.Nodes, nodes...)
	}
	if len(e.cdiDevices) == 0 {
		return nil
	}
	if err := e.applyCDI(c); err != nil {
		return fmt.Errorf("CDI devices %s: %w", strings.Join(e.cdiDevices, ", "), err)
	}
	return nil
}

// hostNodes copies a device of the host, or all those in a directory.
func hostNodes(d *pluginapi.DeviceSpec, at string) (nodes []runtime.DeviceNode, err error) {
	source, err := filepath.EvalSymlinks(d.HostPath)
	if err != nil {
		return nil, err
	}
	access := cmp.Or(d.Permissions, "rwm")
	err = filepath.WalkDir(source, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type()&(fs.ModeDevice|fs.ModeNamedPipe) == 0 {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(file, &st); err != nil {
			return err
		}
		nodes = append(nodes, runtime.DeviceNode{Path: at + strings.TrimPrefix(file, source), Mode: st.Mode, Number: st.Rdev,
			UID: &st.Uid, GID: &st.Gid, Read: strings.Contains(access, "r"), Write: strings.Contains(access, "w")})
		return nil
	})
	if err == nil && len(nodes) == 0 {
		err = errors.New("it is neither a device nor a directory with devices")
	}
	return nodes, err
}
