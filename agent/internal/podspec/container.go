package podspec

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/podsize"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume"
)

// Container holds the resolved inputs of a container's runtime configuration.
type Container struct {
	Pod        *corev1.Pod
	Spec       *corev1.Container
	Image      *image.Image
	Attempt    int
	Env        *Env
	Mounts     []volume.Mount
	Devices    []volume.Mount
	NodeMemory int64 // bytes of memory of the node
	// OldSandbox says that an agent up to v0.6.0 has started the pod. A capability that is both added and dropped
	// stays, because the container may need it after a restart.
	OldSandbox bool
}

// Config returns the container's runtime configuration, without its profiles.
func (s *Container) Config() (runtime.ContainerConfig, error) {
	c := s.Spec
	args, err := command(c, s.Image.Config.Entrypoint, s.Image.Config.Cmd, s.Env)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	user, err := s.user()
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	imageEnv := s.Image.Config.Env
	if c.TTY { // probes and hooks get it too
		imageEnv = slices.Concat([]string{"TERM=xterm"}, imageEnv)
	}
	out := runtime.ContainerConfig{
		Name: c.Name, Attempt: s.Attempt,
		RootLayers: s.Image.Layers, ImageVolumes: slices.Sorted(maps.Keys(s.Image.Config.Volumes)),
		Args: args, Env: mergeEnv(imageEnv, s.Env),
		Cwd: c.WorkingDir, User: user, MergeGroups: true,
		TTY: c.TTY, Stdin: c.Stdin, StdinOnce: c.StdinOnce, TerminationLog: terminationPath(c),
		Resources:  ContainerResources(s.Pod, c, s.NodeMemory),
		HugePages:  podsize.HugePages(s.Pod, c),
		StopSignal: s.Image.Config.StopSignal,
		Labels:     map[string]string{LabelImage: c.Image, LabelImageID: s.Image.RepoDigest()},
		// The default of Kubernetes: no_new_privs is set only where the pod asks for it.
		AllowPrivilegeEscalation: true,
	}
	if out.Cwd == "" {
		out.Cwd = s.Image.Config.WorkingDir
	}
	if c.Lifecycle != nil && c.Lifecycle.StopSignal != nil {
		out.StopSignal = string(*c.Lifecycle.StopSignal)
	}
	for i := range s.Pod.Spec.EphemeralContainers {
		if e := &s.Pod.Spec.EphemeralContainers[i]; e.Name == c.Name {
			out.Beside = e.TargetContainerName
		}
	}
	s.security(&out)
	for _, d := range s.Devices {
		out.Devices = append(out.Devices, runtime.Device{Source: d.Source, Target: d.Target, ReadOnly: d.ReadOnly})
	}
	for _, m := range s.Mounts {
		if m.Image != "" {
			out.Mounts = append(out.Mounts, runtime.Mount{Type: "image", Volume: m.Image, Source: m.Source, Target: m.Target})
			continue
		}
		out.Mounts = append(out.Mounts, runtime.Mount{
			Type: "bind", Source: m.Source, Target: m.Target, Volume: volumeAt(c, m.Target), ReadOnly: m.ReadOnly,
			Follows: m.Follows, Bidirectional: m.Bidirectional, NoExec: m.NoExec, NoSuid: m.NoSuid, NoDev: m.NoDev,
		})
	}
	return out, nil
}

func (s *Container) security(out *runtime.ContainerConfig) {
	if psc := s.Pod.Spec.SecurityContext; psc != nil {
		for _, g := range psc.SupplementalGroups {
			out.Groups = append(out.Groups, uint32(g))
		}
		if psc.FSGroup != nil {
			out.Groups = append(out.Groups, uint32(*psc.FSGroup))
		}
		out.SeccompUnconfined = unconfined(psc.SeccompProfile)
		out.StrictGroups = psc.SupplementalGroupsPolicy != nil && *psc.SupplementalGroupsPolicy == corev1.SupplementalGroupsPolicyStrict
	}
	out.OwnCgroupNS = s.Spec.HostCgroupNamespace != nil && !*s.Spec.HostCgroupNamespace
	sc := s.Spec.SecurityContext
	if sc == nil {
		return
	}
	out.Privileged = isTrue(sc.Privileged)
	out.ReadOnlyRoot = isTrue(sc.ReadOnlyRootFilesystem)
	if sc.AllowPrivilegeEscalation != nil {
		out.AllowPrivilegeEscalation = *sc.AllowPrivilegeEscalation
	}
	if sc.SeccompProfile != nil {
		out.SeccompUnconfined = unconfined(sc.SeccompProfile)
	}
	if sc.ProcMount != nil {
		out.UnmaskedProc = *sc.ProcMount == corev1.UnmaskedProcMount
	}
	out.CapAdd, out.CapDrop, _ = capabilities(s.Spec)
	if !s.OldSandbox {
		out.CapAdd = withoutDropped(out.CapAdd, out.CapDrop)
	}
}

func unconfined(p *corev1.SeccompProfile) bool {
	return p != nil && p.Type == corev1.SeccompProfileTypeUnconfined
}

// user returns who the container runs as: its own security context first, then
// the pod's, then the image.
func (s *Container) user() (string, error) {
	var uid, gid *int64
	var nonRoot *bool
	if psc := s.Pod.Spec.SecurityContext; psc != nil {
		uid, gid, nonRoot = psc.RunAsUser, psc.RunAsGroup, psc.RunAsNonRoot
	}
	if sc := s.Spec.SecurityContext; sc != nil {
		if sc.RunAsUser != nil {
			uid = sc.RunAsUser
		}
		if sc.RunAsGroup != nil {
			gid = sc.RunAsGroup
		}
		if sc.RunAsNonRoot != nil {
			nonRoot = sc.RunAsNonRoot
		}
	}
	user := s.Image.Config.User
	if uid != nil {
		user = strconv.FormatInt(*uid, 10)
	}
	if err := checkNonRoot(isTrue(nonRoot), user); err != nil {
		return "", err
	}
	if gid != nil {
		name, _, _ := strings.Cut(user, ":")
		if name == "" {
			name = "0"
		}
		user = name + ":" + strconv.FormatInt(*gid, 10)
	}
	return user, nil
}

// checkNonRoot refuses users that are, or may be, root where the pod forbids it.
func checkNonRoot(forbidden bool, user string) error {
	if !forbidden {
		return nil
	}
	name, _, _ := strings.Cut(user, ":")
	n, err := strconv.ParseInt(name, 10, 64)
	switch {
	case name == "" || err == nil && n == 0:
		return fmt.Errorf("%w: container has runAsNonRoot and image will run as root", errConfig)
	case err != nil:
		return fmt.Errorf("%w: container has runAsNonRoot and image has non-numeric user (%s), cannot verify user is non-root", errConfig, name)
	}
	return nil
}

// Labels in the runtime's records of containers and sandboxes.
const (
	LabelImage   = "shepherd.io/image"
	LabelImageID = "shepherd.io/image-id"
	// LabelVolumeImage followed by a volume's name holds the digest of an image volume. It is
	// resolved once for a sandbox, so restarts of containers and of the agent keep it.
	LabelVolumeImage = "shepherd.io/volume-image/"
)

func terminationPath(c *corev1.Container) string {
	if c.TerminationMessagePath != "" {
		return path.Join("/", c.TerminationMessagePath)
	}
	return corev1.TerminationMessagePathDefault
}

// volumeAt names the volume that the container mounts at target.
func volumeAt(c *corev1.Container, target string) string {
	for i := range c.VolumeMounts {
		if m := &c.VolumeMounts[i]; path.Clean("/"+m.MountPath) == path.Clean(target) {
			return m.Name
		}
	}
	return ""
}
