package findings

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	nodeDiskCheck   = "node-disk"
	claimSpaceCheck = "claim-space"
)

const (
	// Kept data gives way at 85% of a disk, and pods are stopped from 95% on.
	fillWarning = 0.85
	fillFailure = 0.95
	// fillHysteresis is how far the usage must fall below a threshold that it has just exceeded.
	fillHysteresis = 0.02
	// fillHorizon is how far ahead steady growth is a warning, once half of the space is used.
	fillHorizon = 6 * time.Hour
)

// judgeSpace goes by the bytes, unless the inodes are worse.
func judgeSpace(s wire.Space) (Status, string) {
	status, trend := judgeFill(s.Bytes)
	if ofInodes, trend := judgeFill(s.Inodes); severity[ofInodes] > severity[status] {
		return ofInodes, fmt.Sprintf("has used %.0f%% of its %d inodes%s", percent(s.Inodes), s.Inodes.Capacity, trend)
	}
	amounts := input.FormatSize(s.Bytes.Used) + " of " + input.FormatSize(s.Bytes.Capacity)
	return status, fmt.Sprintf("is %.0f%% full (%s)%s", percent(s.Bytes), amounts, trend)
}

// judgeFill also returns a clause about the trend, or "".
func judgeFill(f wire.Fill) (status Status, trend string) {
	if f.Capacity <= 0 {
		return OK, ""
	}
	used := float64(f.Used) / float64(f.Capacity)
	peak := float64(max(f.Peak, f.Used)) / float64(f.Capacity)
	exceeds := func(threshold float64) bool { return peak >= threshold && used >= threshold-fillHysteresis }
	if f.Growth > 0 && used >= 0.5 && used < 1 {
		if hours := float64(f.Capacity-f.Used) / float64(f.Growth); hours < fillHorizon.Hours() {
			trend = ", and at this rate is full in " + duration.ShortHumanDuration(time.Duration(hours*float64(time.Hour)))
		}
	}
	switch {
	case exceeds(fillFailure):
		return Failed, trend
	case exceeds(fillWarning), trend != "":
		return Warning, trend
	}
	return OK, ""
}

func percent(f wire.Fill) float64 {
	return math.Floor(100 * float64(f.Used) / float64(max(f.Capacity, 1)))
}

func nodeDiskKey(node, path string) string { return nodeDiskCheck + ":node/" + node + ":" + path }

// unmeasured keeps a finding of an earlier leader from ending for lack of evidence.
func unmeasured(v *view, c topic, n *node, err error) {
	justReturned := !n.down && v.clusterTime().Sub(n.since) < pendingGrace
	if errors.Is(err, ErrOlder) || justReturned { // the check version reports an older agent
		return
	}
	message := "not checked: the agent of " + n.subject + " reports no usage"
	c.variant("unknown").causedBy(v.downKey(n.object.Name)).because(err.Error()).add(Unknown, message, agentLog).Planned = v.Maintenance
}

// checkNodeDisks warns of a disk that fills, before its node evicts pods. A node that is down has its own finding.
func checkNodeDisks(v *view, out *results) {
	for _, n := range v.nodes {
		usage := v.Usage[n.object.Name]
		switch {
		case n.down:
		case usage.Err != nil:
			unmeasured(v, out.about(n.subject), n, usage.Err)
		case usage.NodeUsage != nil:
			for _, disk := range usage.Disks {
				judgeNodeDisk(v, out, n, disk, usage.Claims)
			}
		}
	}
}

func judgeNodeDisk(v *view, out *results, n *node, disk wire.DiskUsage, claims []wire.ClaimUsage) {
	c := out.about(n.subject).variant(disk.Path)
	if disk.Error != "" {
		c.because(disk.Error).add(Unknown, "not checked: the disk of "+disk.Path+" cannot be measured", "look for disk errors on the node: dmesg")
		return
	}
	status, text := judgeDisk(disk)
	message := "the disk of " + disk.Path + " " + text
	if status == OK {
		c.ok(message + describeKept(disk))
		return
	}
	remedy := "delete files on that file system, or enlarge it"
	if byBytes, _ := judgeFill(disk.Bytes); severity[byBytes] >= severity[status] && disk.Contents != nil {
		message += ": " + describeContents(disk)
	}
	if large := largeClaims(disk, claims); len(large) > 0 {
		message += "; " + few(large)
		remedy = "delete data in those claims or other files on that file system, or enlarge it. Deleting a pod frees nothing of its claim"
		if len(v.nodes) > 1 {
			remedy += ". To take a claim to another node, run `" + volumemove.Command("CLAIM") + "`"
		}
	}
	message += describeKept(disk)
	if large := largeKept(disk); len(large) > 0 {
		remedy = "the node erases a kept volume for whoever needs its space, but for no pod that writes without end. " +
			"If its data is not needed, run `sheepctl delete pv " + large[0].Name + "`. " +
			"To get it back, see `sheepctl describe pv " + large[0].Name + "`. Otherwise " + remedy
	}
	f := c.add(status, message, remedy)
	f.advice = "free space on the disk of node " + n.object.Name
	f.Effect = "writes to its local volumes fail when it is full, and its pods may be evicted or fail to start"
}

// judgeDisk counts what the node would erase for a request as free. A pod's write cannot wait for that, so a disk is
// still a warning while kept data takes its headroom, and a failure while it is full. The text has the real usage.
func judgeDisk(disk wire.DiskUsage) (Status, string) {
	status, text := judgeSpace(disk.Space)
	if status == OK || isFull(disk.Space) {
		return status, text
	}
	needed, _ := judgeSpace(wire.Space{Bytes: withoutKept(disk.Bytes), Inodes: withoutKept(disk.Inodes)})
	if needed == OK && disk.LacksHeadroom && len(largeKept(disk)) > 0 {
		return Warning, text
	}
	return needed, text
}

func withoutKept(f wire.Fill) wire.Fill {
	f.Used -= f.Reclaimable
	f.Peak -= f.Reclaimable
	return f
}

// largeKept returns the kept volumes that have a hundredth of the disk or more, the largest first.
func largeKept(disk wire.DiskUsage) []wire.KeptVolume {
	return slices.DeleteFunc(slices.Clone(disk.KeptVolumes), func(k wire.KeptVolume) bool { return k.Bytes < disk.Bytes.Capacity/100 })
}

// describeKept returns clauses for the end of a message, or "".
func describeKept(disk wire.DiskUsage) (text string) {
	var clauses []string
	for _, k := range largeKept(disk) {
		clauses = append(clauses, fmt.Sprintf("the kept volume %s of the deleted claim %s has %s", k.Name, k.Claim, input.FormatSize(k.Bytes)))
	}
	if len(clauses) > 0 {
		text = "; " + few(clauses)
	}
	if disk.Bytes.Reclaimable > 0 && disk.Bytes.Reclaimable >= disk.Bytes.Capacity/100 {
		text += "; the node can erase " + input.FormatSize(disk.Bytes.Reclaimable) + " of kept volumes, logs and unused images"
	}
	return text
}

// describeContents gives what the agent has not counted to the other files.
func describeContents(disk wire.DiskUsage) string {
	c := disk.Contents
	other := max(disk.Bytes.Used-c.Claims-c.Images-c.Logs, 0)
	return fmt.Sprintf("claims %s, images %s, logs %s, other files %s",
		input.FormatSize(c.Claims), input.FormatSize(c.Images), input.FormatSize(c.Logs), input.FormatSize(other))
}

// largeClaims describes the claims that have a twentieth of the disk or more, the largest first.
func largeClaims(disk wire.DiskUsage, claims []wire.ClaimUsage) (clauses []string) {
	largestFirst := func(a, b wire.ClaimUsage) int { return cmp.Compare(b.Bytes.Used, a.Bytes.Used) }
	for _, c := range slices.SortedStableFunc(slices.Values(claims), largestFirst) {
		if c.Disk == disk.Path && c.Bytes.Used >= disk.Bytes.Capacity/20 {
			clauses = append(clauses, fmt.Sprintf("claim %s/%s has %s", c.Namespace, c.Name, input.FormatSize(c.Bytes.Used)))
		}
	}
	return clauses
}

// dataDisk returns the path of the disk that has a node's data directory, or "".
func (v *view) dataDisk(node string) string {
	if usage := v.Usage[node]; usage.NodeUsage != nil && len(usage.Disks) > 0 {
		return usage.Disks[0].Path
	}
	return ""
}

// checkClaimSpace warns of the claims that fill.
func checkClaimSpace(v *view, out *results) {
	sound := 0
	for _, claim := range v.Claims {
		c := out.aboutObject(claimResource, claim.Namespace, claim.Name)
		m := v.measurements()[nameOf(claim)]
		readOnly := slices.Equal(claim.Spec.AccessModes, []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany})
		switch {
		case readOnly:
		case m.ClaimUsage == nil && m.err != nil:
			unmeasured(v, c, m.node, m.err)
		case m.ClaimUsage == nil:
		case m.Error != "":
			c.variant("unknown").because(m.Error).add(Unknown, "not checked: it cannot be measured", "if this lasts, check its storage and "+m.node.subject)
		case !fullClaim(v, c, claim, m) && m.current():
			sound++
		}
	}
	if sound > 0 {
		out.about("volumes").ok(fmt.Sprintf("claims with enough free space: %d", sound))
	}
}

// fullClaim reports whether it has added a finding.
func fullClaim(v *view, c topic, claim *corev1.PersistentVolumeClaim, m measurement) bool {
	status, text := judgeSpace(m.Space)
	if status == OK {
		return false
	}
	f := c.add(status, "it "+text, "delete data in it, or "+howToEnlarge(v, claim, m))
	f.Effect = "its pods' writes fail when it is full"
	if m.Bytes.Used > m.Bytes.Capacity {
		f.Message = "it holds " + input.FormatSize(m.Bytes.Used) + ", more than its size of " + input.FormatSize(m.Bytes.Capacity)
	}
	if m.Unlimited {
		f.Status = Warning
		f.Effect = "no quota enforces its size, so it can fill the disk of its node until that is nearly full. Its pods are then stopped"
		f.CausedBy = nodeDiskKey(m.node.object.Name, m.Disk)
	}
	return true
}

// howToEnlarge offers a command only if the claim's class accepts it, and a local volume's disk can hold the size.
func howToEnlarge(v *view, claim *corev1.PersistentVolumeClaim, m measurement) string {
	present := max(m.Bytes.Used, v.sizeOf(claim), claim.Spec.Resources.Requests.Storage().Value())
	wanted := present / 2 * 3
	isLocal := m.Disk != ""
	i := slices.IndexFunc(v.StorageClasses, func(class *storagev1.StorageClass) bool {
		return class.Name == ptr.Deref(claim.Spec.StorageClassName, "")
	})
	expands := isLocal // k3s's class has no object
	if i >= 0 {
		expands = ptr.Deref(v.StorageClasses[i].AllowVolumeExpansion, false)
	}
	if m.OwnDisk || (!expands && !isLocal) {
		return "enlarge the file system of its volume " + claim.Spec.VolumeName
	}
	if isLocal {
		used, free, _ := v.Usage[m.node.object.Name].SpaceFor(claim.Namespace, claim.Name)
		wanted = min(wanted, used+free/2) // the rest is for the disk's other users
		if wanted < present+present/10 {
			return "have the disk of its node freed or enlarged, because that cannot hold a larger claim"
		}
	}
	command := "`" + wire.GrowClaimCommand(claim.Namespace, claim.Name, requestText(wanted)) + "`"
	if !expands {
		return "have allowVolumeExpansion set in its StorageClass, and then expand it with " + command
	}
	return "expand it with " + command
}

// requestText has whole GiB if that loses little, and otherwise MiB.
func requestText(bytes int64) string {
	if bytes%(1<<30) < bytes/20 {
		return fmt.Sprint(bytes>>30, "Gi")
	}
	return fmt.Sprint((bytes+1<<20-1)>>20, "Mi")
}

// isFull reports whether writes fail.
func isFull(s wire.Space) bool { return max(percent(s.Bytes), percent(s.Inodes)) >= 99 }
