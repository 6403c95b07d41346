// Package poddata says which emptyDir and hostPath volumes may hold data.
//
// What a pod declares decides first. For the other volumes the agent reports a plain fact, as a condition of the pod.
// A volume without a report counts as data.
package poddata

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// Feature is declared by a node whose agent keeps the reports up to date. An older agent leaves them as they were.
const Feature = "VolumeDataReports"

// IsReportedBy reports whether the node declares the Feature.
func IsReportedBy(node *corev1.Node) bool {
	return slices.Contains(node.Status.DeclaredFeatures, Feature)
}

// conditionPrefix is followed by a volume's name.
const conditionPrefix = "data.shepherd.io/"

// ConditionType is that of the pod's condition which says whether a volume has data. Once it is true, it stays so.
func ConditionType(volume string) corev1.PodConditionType {
	return corev1.PodConditionType(conditionPrefix + volume)
}

// Reported returns what the agent has reported of a volume, or "" if there is no report.
func Reported(status *corev1.PodStatus, volume string) corev1.ConditionStatus {
	for _, c := range status.Conditions {
		if name, ok := strings.CutPrefix(string(c.Type), conditionPrefix); ok && name == volume {
			return c.Status
		}
	}
	return ""
}

var scratchDirs = []string{"/tmp", "/var/tmp", "/run", "/var/run", "/var/cache", "/var/log"}

// MayHoldData reports whether a volume is an emptyDir that is not scratch. A scratch emptyDir is in memory, or is
// mounted only where programs expect to lose their files.
func MayHoldData(spec *corev1.PodSpec, volume *corev1.Volume) bool {
	if volume.EmptyDir == nil || volume.EmptyDir.Medium != corev1.StorageMediumDefault {
		return false
	}
	mounted := false
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range containers {
			for _, m := range containers[i].VolumeMounts {
				if m.Name != volume.Name {
					continue
				}
				if !Below(m.MountPath, scratchDirs...) {
					return true
				}
				mounted = true
			}
		}
	}
	return !mounted
}

// PathKind says what a hostPath is to its pod.
type PathKind int

const (
	// Data is a path that may hold an application's data. People keep data below /tmp too.
	Data PathKind = iota
	// Device is a socket, a FIFO, a character device or a directory of those. Another node may lack it.
	Device
	// Common is a path that every node has, and that holds no application's data.
	Common
)

var commonPaths = []string{
	"/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo", "/etc/ssl/certs", "/usr/share/ca-certificates", "/etc/pki/ca-trust",
	"/etc/machine-id", "/etc/os-release", "/lib/modules", "/proc", "/sys", "/var/log", "/var/lib/kubelet",
}

// characterDevices begin the names in /dev that are never block devices. Any other name without a type needs a report.
var characterDevices = []string{
	"bus", "dri", "fuse", "gpio", "hidraw", "i2c", "input", "kmsg", "kvm", "log", "net", "null", "nvidia", "random", "serial",
	"shm", "snd", "spidev", "tty", "urandom", "video", "zero",
}

// KindOf returns what a hostPath is by its declaration alone.
func KindOf(source *corev1.HostPathVolumeSource) PathKind {
	declared := ptr.Deref(source.Type, corev1.HostPathUnset)
	switch {
	case declared == corev1.HostPathBlockDev:
		return Data
	case Below(source.Path, commonPaths...):
		return Common
	case declared == corev1.HostPathSocket, declared == corev1.HostPathCharDev:
		return Device
	case Below(source.Path, "/run/media", "/var/run/media"):
		return Data
	case Below(source.Path, "/run", "/var/run"):
		return Device
	case Below(source.Path, "/dev") && (declared != corev1.HostPathUnset || isCharacterDevice(source.Path)):
		return Device
	}
	return Data
}

// isCharacterDevice takes a path in /dev, and is true for that directory too.
func isCharacterDevice(device string) bool {
	name, inside := strings.CutPrefix(path.Clean("/"+device), "/dev/")
	first, _, nested := strings.Cut(name, "/")
	return !inside || slices.ContainsFunc(characterDevices, func(prefix string) bool {
		if nested { // a volume group of LVM may have any name
			return first == prefix
		}
		return strings.HasPrefix(name, prefix)
	})
}

// Below reports whether a path is one of the directories, or lies in one.
func Below(name string, dirs ...string) bool {
	name = path.Clean("/" + name)
	return slices.ContainsFunc(dirs, func(dir string) bool {
		rest, ok := strings.CutPrefix(name, dir)
		return ok && (rest == "" || rest[0] == '/')
	})
}
