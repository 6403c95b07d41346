package edits

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	oci "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"
	"tags.cncf.io/container-device-interface/pkg/cdi"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// applyCDI lets the CDI module edit an OCI configuration that has only the container's variables,
// and translates the result.
func (e *Edits) applyCDI(c *runtime.ContainerConfig) error {
	cache, err := cdi.NewCache(cdi.WithSpecDirs(e.cdiDirs...), cdi.WithAutoRefresh(false))
	if err != nil {
		return err
	}
	spec := &oci.Spec{Process: &oci.Process{Env: slices.Clone(c.Env)}, Hooks: &oci.Hooks{}, Linux: &oci.Linux{Resources: &oci.LinuxResources{}}}
	if missing, err := cache.InjectDevices(spec, e.cdiDevices...); len(missing) > 0 {
		// Another vendor's broken spec matters only as a possible cause.
		return errors.Join(fmt.Errorf("no valid spec in %s defines %s", strings.Join(e.cdiDirs, " or "), strings.Join(missing, ", ")), cache.Refresh())
	} else if err != nil {
		return err
	}
	switch {
	case spec.Linux.IntelRdt != nil:
		return errors.New("intelRdt is not supported")
	case len(spec.Linux.NetDevices) > 0:
		return errors.New("netDevices are not supported")
	}
	c.Env, c.Groups = spec.Process.Env, slices.Concat(c.Groups, spec.Process.User.AdditionalGids)
	for _, d := range spec.Linux.Devices {
		c.Nodes = append(c.Nodes, cdiNode(d, spec.Linux.Resources.Devices))
	}
	for _, m := range spec.Mounts {
		mount, err := cdiMount(m)
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.Destination, err)
		}
		c.Mounts = append(slices.DeleteFunc(c.Mounts, func(o runtime.Mount) bool { return target(o.Target) == mount.Target }), mount)
	}
	c.Hooks, err = cdiHooks(spec.Hooks, e.annotations)
	return err
}

func cdiNode(d oci.LinuxDevice, rules []oci.LinuxDeviceCgroup) runtime.DeviceNode {
	kind := map[string]uint32{"b": unix.S_IFBLK, "c": unix.S_IFCHR, "u": unix.S_IFCHR, "p": unix.S_IFIFO}[d.Type]
	n := runtime.DeviceNode{Path: target(d.Path), Mode: kind | uint32(ptr.Deref(d.FileMode, 0o666).Perm()),
		Number: unix.Mkdev(uint32(d.Major), uint32(d.Minor)), UID: d.UID, GID: d.GID}
	for _, r := range rules {
		if r.Type == d.Type && *r.Major == d.Major && *r.Minor == d.Minor {
			n.Read, n.Write = n.Read || strings.Contains(r.Access, "r"), n.Write || strings.Contains(r.Access, "w")
		}
	}
	return n
}

func cdiMount(m oci.Mount) (runtime.Mount, error) {
	out := runtime.Mount{Type: m.Type, Source: m.Source, Target: target(m.Destination), Volume: m.Source}
	if m.Type == "" || slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind") {
		out.Type = "bind"
	}
	if out.Type != "bind" && out.Type != "tmpfs" {
		return out, fmt.Errorf("type %q is not supported, only bind and tmpfs", m.Type)
	}
	for _, option := range m.Options {
		if err := setOption(&out, option); err != nil {
			return out, fmt.Errorf("option %q: %w", option, err)
		}
	}
	return out, nil
}

func setOption(m *runtime.Mount, option string) error {
	name, value, _ := strings.Cut(option, "=")
	bind := m.Type == "bind"
	switch {
	case slices.Contains([]string{"bind", "rbind", "private", "rprivate", "relatime", "defaults", "exec"}, option),
		bind && (option == "suid" || option == "dev"): // what every mount is
	case option == "ro", option == "rro", option == "rw":
		m.ReadOnly = option != "rw"
	case option == "nosuid":
		m.NoSuid = true
	case option == "nodev":
		m.NoDev = true
	case option == "noexec":
		m.NoExec = true
	case bind && (option == "slave" || option == "rslave"):
		m.Follows = true
	case !bind && name == "mode":
		mode, err := strconv.ParseUint(value, 8, 12)
		m.Mode = uint32(mode)
		return err
	case !bind && name == "size":
		if strings.ContainsAny(value, "kKmMgG") { // the kernel's units are binary
			value += "i"
		}
		size, err := humanize.ParseBytes(value)
		m.Size = int64(min(size, 1<<62))
		return err
	default:
		return errors.New("it is not supported")
	}
	return nil
}

// cdiHooks returns nil if there are none.
func cdiHooks(h *oci.Hooks, annotations map[string]string) (*runtime.Hooks, error) {
	if len(h.StartContainer) > 0 {
		return nil, errors.New("startContainer hooks are not supported")
	}
	var err error
	count := 0
	convert := func(hooks ...[]oci.Hook) (out []runtime.Hook) {
		for _, hook := range slices.Concat(hooks...) {
			seconds := ptr.Deref(hook.Timeout, 0)
			if !path.IsAbs(hook.Path) || seconds < 0 {
				err = fmt.Errorf("hook %q needs an absolute path, and a timeout that is not negative", hook.Path)
			}
			out = append(out, runtime.Hook{Path: hook.Path, Args: hook.Args, Env: hook.Env, Timeout: time.Duration(min(seconds, 1<<30)) * time.Second})
			count++
		}
		return out
	}
	out := &runtime.Hooks{
		CreateRuntime:   convert(h.Prestart, h.CreateRuntime),
		CreateContainer: convert(h.CreateContainer), Poststart: convert(h.Poststart), Poststop: convert(h.Poststop), Annotations: annotations,
	}
	if count == 0 {
		return nil, nil
	}
	return out, err
}
