// Package nodefeature names the optional abilities of a node, and says which of them a pod needs.
//
// An agent declares its features in its Node's status.declaredFeatures. A feature is missing if the
// host cannot provide it, or if it is newer than the agent. The scheduler, the API and the agent all keep a
// pod off such a node. An Outdated agent gets no new pod at all.
package nodefeature

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// The features. Their values are stored in Nodes, and never change.
const (
	AppArmor         = "AppArmor"
	CSI              = "CSI"
	HugePages        = "HugePages"
	LocalhostSeccomp = "LocalhostSeccomp"
	UserNamespaces   = "UserNamespaces"
	// Probes means that the node responds to pings at pod IPs.
	Probes = "PodNetworkProbes"
	// PublicTunnels means that the agent uses WireGuard, also for DRBD, wherever an end's address is public.
	PublicTunnels = "PublicTunnels"
	// VolumeMoves means that the agent sends and receives local volumes.
	VolumeMoves = "LocalVolumeMoves"
	// VolumeLabels means that the agent notes the claim of each local volume, and that a pod which a restored
	// cluster does not know gives up its volume.
	VolumeLabels = "LocalVolumeLabels"
)

// The features of every agent after v0.11.0. They have the names of Kubernetes' feature gates.
const (
	BindMountOptions = "VolumeBindMountOptions"
	CgroupNamespaces = "CgroupNamespacesSupport"
	EmptyDirMode     = "EmptyDirVolumeMode"
	FileOwners       = "AtomicWriteVolumeUserFields"
	RestartAll       = "RestartAllContainersOnContainerExits"
)

// Recent lists the features that a node lacks only until its agent is upgraded.
var Recent = []string{BindMountOptions, CgroupNamespaces, EmptyDirMode, FileOwners, RestartAll}

// Need is a feature and the field that asks for it.
type Need struct{ Feature, Field string }

func (n Need) String() string { return n.Feature + " (for " + n.Field + ")" }

// Needs lists each feature that a pod needs, once. It allocates nothing if there is none.
func Needs(spec *corev1.PodSpec) []Need {
	var n needs
	n.add(!ptr.Deref(spec.HostUsers, true), UserNamespaces, "hostUsers: false")
	if r := spec.Resources; r != nil {
		n.resources(r)
	}
	if s := spec.SecurityContext; s != nil {
		n.profiles(s.SeccompProfile, s.AppArmorProfile)
	}
	for i := range spec.Volumes {
		v := &spec.Volumes[i]
		n.add(v.CSI != nil, CSI, "a csi volume")
		n.add(v.EmptyDir != nil && strings.HasPrefix(string(v.EmptyDir.Medium), string(corev1.StorageMediumHugePages)), HugePages, "emptyDir.medium")
		n.add(v.EmptyDir != nil && v.EmptyDir.Mode != nil, EmptyDirMode, "emptyDir.mode")
		n.add(namesOwner(&v.VolumeSource), FileOwners, "a volume's defaultUser or user")
	}
	for i := range spec.InitContainers {
		n.container(&spec.InitContainers[i])
	}
	for i := range spec.Containers {
		n.container(&spec.Containers[i])
	}
	for i := range spec.EphemeralContainers {
		n.container((*corev1.Container)(&spec.EphemeralContainers[i].EphemeralContainerCommon))
	}
	return n
}

// Missing returns the first need that the node does not meet, or nil. Other programs that run
// nodes do not know these names, and decide for themselves.
func Missing(node *corev1.Node, needs ...Need) *Need {
	for i := range needs {
		if OwnAgent(node) && !slices.Contains(node.Status.DeclaredFeatures, needs[i].Feature) {
			return &needs[i]
		}
	}
	return nil
}

type needs []Need

func (n *needs) add(needed bool, feature, field string) {
	if needed && !slices.ContainsFunc(*n, func(o Need) bool { return o.Feature == feature }) {
		*n = append(*n, Need{feature, field})
	}
}

func (n *needs) container(c *corev1.Container) {
	n.resources(&c.Resources)
	n.add(c.HostCgroupNamespace != nil, CgroupNamespaces, "hostCgroupNamespace")
	for i := range c.VolumeMounts {
		n.add(len(c.VolumeMounts[i].BindMountOptions) > 0, BindMountOptions, "bindMountOptions")
	}
	for _, rule := range c.RestartPolicyRules {
		n.add(rule.Action == corev1.ContainerRestartRuleActionRestartAllContainers, RestartAll, "the action RestartAllContainers")
	}
	if s := c.SecurityContext; s != nil {
		n.profiles(s.SeccompProfile, s.AppArmorProfile)
	}
}

// resources looks at limits only: huge pages cannot be requested without one.
func (n *needs) resources(r *corev1.ResourceRequirements) {
	for name, amount := range r.Limits {
		n.add(strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) && !amount.IsZero(), HugePages, "hugepages limits")
	}
}

func (n *needs) profiles(seccomp *corev1.SeccompProfile, apparmor *corev1.AppArmorProfile) {
	n.add(seccomp != nil && seccomp.Type == corev1.SeccompProfileTypeLocalhost, LocalhostSeccomp, "seccompProfile.type: Localhost")
	n.add(apparmor != nil && apparmor.Type == corev1.AppArmorProfileTypeLocalhost, AppArmor, "appArmorProfile.type: Localhost")
}

// namesOwner reports whether a volume names the owner of one of its files.
func namesOwner(v *corev1.VolumeSource) bool {
	switch {
	case v.ConfigMap != nil:
		return v.ConfigMap.DefaultUser != nil || slices.ContainsFunc(v.ConfigMap.Items, keyHasOwner)
	case v.Secret != nil:
		return v.Secret.DefaultUser != nil || slices.ContainsFunc(v.Secret.Items, keyHasOwner)
	case v.DownwardAPI != nil:
		return v.DownwardAPI.DefaultUser != nil || slices.ContainsFunc(v.DownwardAPI.Items, fileHasOwner)
	case v.Projected != nil:
		return v.Projected.DefaultUser != nil || slices.ContainsFunc(v.Projected.Sources, projectionHasOwner)
	}
	return false
}

func keyHasOwner(item corev1.KeyToPath) bool { return item.User != nil }

func fileHasOwner(item corev1.DownwardAPIVolumeFile) bool { return item.User != nil }

func projectionHasOwner(p corev1.VolumeProjection) bool {
	return (p.ConfigMap != nil && slices.ContainsFunc(p.ConfigMap.Items, keyHasOwner)) ||
		(p.Secret != nil && slices.ContainsFunc(p.Secret.Items, keyHasOwner)) ||
		(p.DownwardAPI != nil && slices.ContainsFunc(p.DownwardAPI.Items, fileHasOwner)) ||
		(p.ServiceAccountToken != nil && p.ServiceAccountToken.User != nil)
}
