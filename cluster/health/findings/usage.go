package findings

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Node is how full a node is.
type Node struct {
	Name string `json:"name"`
	// Status is the worst of the findings about the node, such as pressure or a filling disk.
	Status Status `json:"status"`
	// Usage has no Claims and no Workloads. It is nil if the agent has not responded to the latest request.
	Usage *wire.NodeUsage `json:"usage,omitempty"`
	// Workloads are those of wire.NodeUsage. Only the leader's history reads them.
	Workloads map[string]wire.Used `json:"-"`
}

// Claim is how full a PersistentVolumeClaim is.
type Claim struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Class     string `json:"class,omitempty"`
	// Node has its local volume, or has measured it.
	Node string `json:"node,omitempty"`
	// Status is the worst of the findings about the claim.
	Status Status `json:"status"`
	// Size is that of its volume, or else its request, in bytes.
	Size int64 `json:"size"`
	// Bytes is nil unless a node has just measured the claim. Without a quota, Used can exceed Capacity.
	Bytes      *wire.Fill `json:"bytes,omitempty"`
	LastBackup time.Time  `json:"lastBackup,omitzero"`
	// LeftOut says that the claim is left out of the backups on purpose.
	LeftOut bool `json:"leftOut,omitempty"`
}

// measurement is what a node that has a claim has said about it.
type measurement struct {
	*wire.ClaimUsage // nil if it has said nothing
	node             *node
	err              error // of the latest request to that node
}

func (m measurement) current() bool {
	return m.ClaimUsage != nil && m.err == nil && !m.node.down && m.Error == "" && m.Bytes.Capacity > 0
}

// measurements are by claim. A node speaks only for its local volumes and the claims of its pods.
func (v *view) measurements() map[name]measurement {
	if v.measured != nil {
		return v.measured
	}
	v.measured = map[name]measurement{}
	ask := func(node string, claim name) {
		if v.nodeByName[node] == nil || v.measured[claim].current() {
			return
		}
		usage := v.Usage[node]
		v.measured[claim] = measurement{ClaimUsage: usage.ofClaim(claim), node: v.nodeByName[node], err: usage.Err}
	}
	for claim, node := range v.nodesOfClaims() {
		ask(node, claim)
	}
	for _, p := range v.Pods {
		if !wire.PodActive(p) {
			continue
		}
		for _, claim := range claimsOf(p) {
			ask(p.Spec.NodeName, claim)
		}
	}
	return v.measured
}

func (u Usage) ofClaim(claim name) *wire.ClaimUsage {
	if u.NodeUsage == nil {
		return nil
	}
	for i := range u.Claims {
		if c := &u.Claims[i]; c.Name == claim.Name && c.Namespace == claim.Namespace {
			return c
		}
	}
	return nil
}

func (v *view) sizeOf(claim *corev1.PersistentVolumeClaim) int64 {
	if volume := byName(&v.volumes, v.Volumes)[name{Name: claim.Spec.VolumeName}]; volume != nil {
		return volume.Spec.Capacity.Storage().Value()
	}
	return claim.Spec.Resources.Requests.Storage().Value()
}

// describeUsage lists all nodes and claims. It follows the checks.
func describeUsage(v *view, found *ledger) ([]Node, []Claim) {
	worst := map[string]Status{}
	for _, f := range found.all {
		aboutItsLoss := f.Check == "capacity"
		if !aboutItsLoss && severity[f.Status] > severity[worst[f.Subject]] {
			worst[f.Subject] = f.Status
		}
	}
	return describeNodes(v, worst), describeClaims(v, worst)
}

func describeNodes(v *view, worst map[string]Status) (nodes []Node) {
	for _, n := range v.nodes {
		described := Node{Name: n.object.Name, Status: cmp.Or(worst[n.subject], OK)}
		if usage := v.Usage[n.object.Name]; usage.NodeUsage != nil && usage.Err == nil && !n.down {
			described.Usage = &wire.NodeUsage{Used: usage.Used, Capacity: usage.Capacity, Disks: usage.Disks}
			described.Workloads = usage.Workloads
		}
		nodes = append(nodes, described)
	}
	return nodes
}

// backupOf is zero if nothing is known about a claim's backups.
func (v *view) backupOf(claim name) volumebackup.Claim {
	if v.backups == nil && v.VolumeBackups != nil {
		v.backups = map[name]volumebackup.Claim{}
		for _, c := range v.VolumeBackups.Claims {
			v.backups[name{Namespace: c.Namespace, Name: c.Name}] = c
		}
	}
	return v.backups[claim]
}

func describeClaims(v *view, worst map[string]Status) (claims []Claim) {
	for _, c := range v.Claims {
		backup := v.backupOf(nameOf(c))
		described := Claim{
			Namespace: c.Namespace, Name: c.Name, Class: ptr.Deref(c.Spec.StorageClassName, ""),
			Status: cmp.Or(worst[subjectOf(claimResource, c.Namespace, c.Name)], OK),
			Size:   v.sizeOf(c), LastBackup: backup.Newest, LeftOut: backup.OptedOut,
		}
		m := v.measurements()[nameOf(c)]
		if m.node != nil {
			described.Node = m.node.object.Name
		}
		if m.current() {
			described.Bytes = &m.Bytes
		} else if m.node != nil && m.node.down && described.Status == OK {
			described.Status = Unknown
		}
		claims = append(claims, described)
	}
	return claims
}
