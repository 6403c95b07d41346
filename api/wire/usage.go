package wire

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"time"
)

// Usage is what a node and the containers on it have used lately, as its agent has
// measured. An agent sends it as JSON to a server that asks for it.
type Usage struct {
	Time   time.Time     // when it was measured
	Window time.Duration // before that; the processor time is an average over it
	Node   Used
	Pods   map[string]map[string]Used // running containers by name, by the UID of their pod
}

// Used is what a machine or a container has used.
type Used struct {
	CPU    uint64 // nanoseconds of processor time a second
	Memory uint64 // bytes, without files that the kernel can drop
}

// PathNodeUsage is where an agent serves its NodeUsage to the servers.
const PathNodeUsage = "/usage/node"

// NodeUsage is how full a node is. The leader asks each agent for it, so it never enters the log.
type NodeUsage struct {
	Used     Used `json:"used"`
	Capacity Used `json:"capacity"`
	// Disks starts with the disk of the data directory. Those of images and volumes follow if they are others.
	Disks  []DiskUsage  `json:"disks,omitempty"`
	Claims []ClaimUsage `json:"claims,omitempty"`
	// Workloads has only the largest, by CPU and by memory.
	Workloads map[string]Used `json:"workloads,omitempty"` // by "kind/namespace/name"
}

// LocalVolumesDir is the directory in an agent's data directory that has its local volumes.
const LocalVolumesDir = "local-volumes"

// SpaceFor returns the bytes that a local claim has, and those that are free on its disk, with the reclaimable ones.
// It needs a measured disk.
func (u *NodeUsage) SpaceFor(namespace, name string) (used, free int64, known bool) {
	var claim ClaimUsage // a new one may not be measured yet
	if i := slices.IndexFunc(u.Claims, func(c ClaimUsage) bool { return c.Namespace == namespace && c.Name == name }); i >= 0 {
		claim = u.Claims[i]
	}
	var disk Space
	for i, d := range u.Disks {
		if i == 0 || path.Base(d.Path) == LocalVolumesDir {
			disk = d.Space
		}
	}
	if claim.OwnDisk {
		disk = claim.Space
	}
	return claim.Bytes.Used, max(disk.Bytes.Capacity-disk.Bytes.Used, 0) + disk.Bytes.Reclaimable, disk.Bytes.Capacity > 0
}

// Largest returns the names of at most count workloads, with the highest amount first. It leaves out those with none.
func Largest(workloads map[string]Used, count int, amount func(Used) uint64) (names []string) {
	for name, used := range workloads {
		if amount(used) > 0 {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(amount(workloads[b]), amount(workloads[a])), cmp.Compare(a, b))
	})
	return names[:min(len(names), count)]
}

// CPUOf is an amount for Largest.
func CPUOf(u Used) uint64 { return u.CPU }

// MemoryOf is an amount for Largest.
func MemoryOf(u Used) uint64 { return u.Memory }

// DiskUsage is the file system of one of an agent's directories.
type DiskUsage struct {
	Path string `json:"path"`
	Space
	// Contents is nil until the disk is half full, and its files have been counted.
	Contents *DiskContents `json:"contents,omitempty"`
	// KeptVolumes has the volumes of deleted claims, the largest first.
	KeptVolumes []KeptVolume `json:"keptVolumes,omitempty"`
	// LacksHeadroom says that the disk has less free than kept data should leave to the pods.
	LacksHeadroom bool `json:"lacksHeadroom,omitempty"`
}

// MaxKeptVolumes limits DiskUsage.KeptVolumes.
const MaxKeptVolumes = 10

// KeptVolume is the PersistentVolume of a deleted claim.
type KeptVolume struct {
	Name  string `json:"name"`
	Claim string `json:"claim"` // "namespace/name"
	Bytes int64  `json:"bytes"`
}

// DiskContents are the bytes of what an agent keeps on a disk. They may be older than the disk's own figure.
type DiskContents struct {
	// Claims includes the copies of replicated volumes, and the volumes that no claim has any more.
	Claims int64 `json:"claims"`
	Images int64 `json:"images"`
	// Logs includes those of deleted pods.
	Logs int64 `json:"logs"`
}

// ClaimUsage is a claim that a node mounts, or whose local volume it has.
type ClaimUsage struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Disk is the Path of the disk that has a local volume, and "" for any other volume.
	Disk string `json:"disk,omitempty"`
	// Unlimited says that no quota keeps the volume within Bytes.Capacity, which is then the volume's size.
	Unlimited bool `json:"unlimited,omitempty"`
	// OwnDisk says that a local volume's directory is on another file system than Disk.
	OwnDisk bool `json:"ownDisk,omitempty"`
	Space
}

// Space is how full a file system or a volume is.
type Space struct {
	Bytes  Fill `json:"bytes"`
	Inodes Fill `json:"inodes,omitzero"`
	// Error says why it could not be measured.
	Error string `json:"error,omitempty"`
}

// Fill is an amount with its recent history. The agent keeps that history, so a new leader has it too.
type Fill struct {
	Used int64 `json:"used"`
	// Capacity leaves out what is reserved for root, as the percentage of df does. It is 0 if there is no limit.
	Capacity int64 `json:"capacity"`
	// Peak is the most that was used in the last hour.
	Peak int64 `json:"peak,omitempty"`
	// Growth is per hour. It is 0 unless the amount has grown steadily.
	Growth int64 `json:"growth,omitempty"`
	// Reclaimable is the part of a disk's Used that its node erases for whoever needs room.
	Reclaimable int64 `json:"reclaimable,omitempty"`
}

// GrowClaimCommand returns the command that raises the request of a claim to a size such as "2Gi".
func GrowClaimCommand(namespace, name, size string) string {
	return fmt.Sprintf(`sheepctl patch pvc %s -n %s -p '{"spec":{"resources":{"requests":{"storage":%q}}}}'`, name, namespace, size)
}
