package agent

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"
	podresource "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/podsize"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

// containerSpec turns a container of a pod into what the runtime starts. All
// that needs to be looked up was looked up before.
type containerSpec struct {
	pod       *corev1.Pod
	container *corev1.Container
	image     *image.Image
	attempt   int
	env       *environment
	mounts    []volume.Mount
	devices   []volume.Mount
	memory    int64 // bytes of memory of the node
}

func (s *containerSpec) config() (runtime.ContainerConfig, error) {
	c := s.container
	args, err := command(c, s.image.Config.Entrypoint, s.image.Config.Cmd, s.env)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	user, err := s.user()
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	out := runtime.ContainerConfig{
		Name: c.Name, Attempt: s.attempt,
		RootLayers: s.image.Layers, ImageVolumes: slices.Sorted(maps.Keys(s.image.Config.Volumes)),
		Args: args, Env: mergeEnv(s.image.Config.Env, s.env),
		Cwd: c.WorkingDir, User: user, MergeGroups: true,
		TTY: c.TTY, Stdin: c.Stdin, StdinOnce: c.StdinOnce, TerminationLog: terminationPath(c),
		Resources:  containerResources(s.pod, c, s.memory),
		HugePages:  podsize.HugePages(s.pod, c),
		StopSignal: s.image.Config.StopSignal,
		Labels:     map[string]string{labelImage: c.Image, labelImageID: s.image.RepoDigest()},
		// The default of Kubernetes: no_new_privs is set only where the pod asks for it.
		AllowPrivilegeEscalation: true,
	}
	if out.Cwd == "" {
		out.Cwd = s.image.Config.WorkingDir
	}
	if c.Lifecycle != nil && c.Lifecycle.StopSignal != nil {
		out.StopSignal = string(*c.Lifecycle.StopSignal)
	}
	for i := range s.pod.Spec.EphemeralContainers {
		if e := &s.pod.Spec.EphemeralContainers[i]; e.Name == c.Name {
			out.Beside = e.TargetContainerName
		}
	}
	s.security(&out)
	for _, d := range s.devices {
		out.Devices = append(out.Devices, runtime.Device{Source: d.Source, Target: d.Target, ReadOnly: d.ReadOnly})
	}
	for _, m := range s.mounts {
		if m.Image != "" {
			out.Mounts = append(out.Mounts, runtime.Mount{Type: "image", Volume: m.Image, Source: m.Source, Target: m.Target})
			continue
		}
		out.Mounts = append(out.Mounts, runtime.Mount{Type: "bind", Source: m.Source, Target: m.Target, Volume: volumeAt(c, m.Target), ReadOnly: m.ReadOnly, Follows: m.Follows, Bidirectional: m.Bidirectional})
	}
	return out, nil
}

func (s *containerSpec) security(out *runtime.ContainerConfig) {
	if psc := s.pod.Spec.SecurityContext; psc != nil {
		for _, g := range psc.SupplementalGroups {
			out.Groups = append(out.Groups, uint32(g))
		}
		if psc.FSGroup != nil {
			out.Groups = append(out.Groups, uint32(*psc.FSGroup))
		}
		out.SeccompUnconfined = unconfined(psc.SeccompProfile)
		out.StrictGroups = psc.SupplementalGroupsPolicy != nil && *psc.SupplementalGroupsPolicy == corev1.SupplementalGroupsPolicyStrict
	}
	sc := s.container.SecurityContext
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
	if sc.Capabilities != nil {
		for _, c := range sc.Capabilities.Add {
			out.CapAdd = append(out.CapAdd, string(c))
		}
		for _, c := range sc.Capabilities.Drop {
			out.CapDrop = append(out.CapDrop, string(c))
		}
	}
}

func unconfined(p *corev1.SeccompProfile) bool {
	return p != nil && p.Type == corev1.SeccompProfileTypeUnconfined
}

// user returns who the container runs as: its own security context first, then
// the pod's, then the image.
func (s *containerSpec) user() (string, error) {
	var uid, gid *int64
	var nonRoot *bool
	if psc := s.pod.Spec.SecurityContext; psc != nil {
		uid, gid, nonRoot = psc.RunAsUser, psc.RunAsGroup, psc.RunAsNonRoot
	}
	if sc := s.container.SecurityContext; sc != nil {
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
	user := s.image.Config.User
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

// containerResources are the limits of one container, and how soon the kernel
// picks it when memory runs out.
func containerResources(pod *corev1.Pod, c *corev1.Container, memory int64) runtime.Resources {
	r := runtime.Resources{
		MemoryLimit: podsize.Limit(pod, c, corev1.ResourceMemory).Value(),
		CPURequest:  podsize.CPUWeight(pod, c),
		CPULimit:    podsize.Limit(pod, c, corev1.ResourceCPU).MilliValue(),
	}
	switch qosClass(pod) {
	case corev1.PodQOSGuaranteed:
		r.OOMScoreAdj = -997
	case corev1.PodQOSBestEffort:
		r.OOMScoreAdj = 1000
	default:
		r.OOMScoreAdj = 999
		if want := podsize.MemoryRequest(pod, c); memory > 0 {
			r.OOMScoreAdj = int(min(max(1000-1000*want/memory, 3), 999))
		}
	}
	return r
}

// podSysctls are what the pod asks for. In a network of its own every user may listen at any
// port and ping, unless the pod says otherwise: containerd and Docker do the same, and images
// whose user is not root count on it.
func podSysctls(pod *corev1.Pod) map[string]string {
	all := map[string]string{}
	if !pod.Spec.HostNetwork {
		all["net.ipv4.ip_unprivileged_port_start"], all["net.ipv4.ping_group_range"] = "0", "0 2147483647"
	}
	if psc := pod.Spec.SecurityContext; psc != nil {
		for _, s := range psc.Sysctls {
			all[sysctl.NormalizeName(s.Name)] = s.Value
		}
	}
	return all
}

// podResources are the limits and the weight of a pod among others: its own, or the sum of its
// containers' as far as they run side by side.
func podResources(pod *corev1.Pod) runtime.Resources {
	requests := podresource.PodRequests(pod, podresource.PodResourcesOptions{})
	return runtime.Resources{
		CPURequest: max(requests.Cpu().MilliValue(), 1), // who asks for nothing comes last
		CPULimit:   podsize.PodCPULimit(pod), MemoryLimit: podsize.PodMemoryLimit(pod),
	}
}

// qosClass returns the class that the server has stored, and computes it only if there is none.
func qosClass(pod *corev1.Pod) corev1.PodQOSClass {
	if pod.Status.QOSClass != "" {
		return pod.Status.QOSClass
	}
	return wire.QOSClass(&pod.Spec)
}

const (
	labelImage   = "shepherd.io/image"
	labelImageID = "shepherd.io/image-id"
)

func terminationPath(c *corev1.Container) string {
	if c.TerminationMessagePath != "" {
		return c.TerminationMessagePath
	}
	return corev1.TerminationMessagePathDefault
}
