package findings

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

const replicaCheck = "replicas"

// Volume is a claim with a replicated volume.
type Volume struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Bytes     int64  `json:"bytes"`
	// Status is the worst of Findings, which are copies of those in the report.
	Status   Status       `json:"status"`
	Copies   []VolumeCopy `json:"copies"`
	Compared time.Time    `json:"compared,omitzero"`
	Findings []Finding    `json:"findings,omitempty"`
}

// VolumeCopy is a copy of a Volume. State is a replica.State.
type VolumeCopy struct {
	Node    string `json:"node"`
	Primary bool   `json:"primary,omitempty"`
	State   string `json:"state"`
	Percent int    `json:"percent,omitempty"`
	Down    bool   `json:"down,omitempty"`
}

// replicatedVolume is a bound volume with its record.
type replicatedVolume struct {
	replica.Record
	claim name
}

// boundVolumes has none if the volumes or the nodes could not be read, which other checks report.
func boundVolumes(v *view) (bound []*corev1.PersistentVolume) {
	if v.missing(volumeInput, nodeInput) != nil {
		return nil
	}
	for _, volume := range v.Volumes {
		if volume.Spec.ClaimRef != nil && volume.Status.Phase == corev1.VolumeBound && volume.DeletionTimestamp == nil {
			bound = append(bound, volume)
		}
	}
	return bound
}

// listReplicated leaves out a volume whose record cannot be read. checkReplicas reports that.
func listReplicated(v *view) (list []replicatedVolume) {
	for _, volume := range boundVolumes(v) {
		if !replica.Is(volume) {
			continue
		}
		if r, err := replica.Of(volume); err == nil {
			claim := volume.Spec.ClaimRef
			list = append(list, replicatedVolume{r, name{Namespace: claim.Namespace, Name: claim.Name}})
		}
	}
	return list
}

// checkReplicas adds nothing for a cluster without replicated volumes.
func checkReplicas(v *view, out *results) {
	healthy := 0
	for _, volume := range boundVolumes(v) {
		claim := volume.Spec.ClaimRef
		c := out.aboutObject(claimResource, claim.Namespace, claim.Name)
		if why := volume.Annotations[replica.AnnotationConvertError]; why != "" && volume.Spec.StorageClassName == replica.Class {
			c.quote(Warning, "it was restored into a local volume, which could not be replicated", why,
				fmt.Sprintf("correct that, and run `sheepctl volume replicate %s`", replica.ClaimOf(volume))).Effect = "it has only one copy"
		}
		if !replica.Is(volume) {
			continue
		}
		r, err := replica.Of(volume)
		if err != nil {
			c.because(err.Error()).add(Unknown, "not checked: its record cannot be read", "finish the upgrade of the servers")
			continue
		}
		before := len(out.found)
		judgeCopies(v, c, &r, replica.ClaimOf(volume))
		judgeUpkeep(v, c, &r, replica.ClaimOf(volume))
		if len(out.found) == before {
			healthy++
		}
	}
	if healthy > 0 && healthy == len(v.replicated()) {
		out.about("cluster").ok(fmt.Sprintf("all %d replicated volume(s) have two connected, up-to-date copies", healthy))
	}
}

// faultOf says why a copy is of no use whatever its state, or is "".
func faultOf(v *view, c *replica.Copy) string {
	switch n := v.nodeByName[c.Node]; {
	case n == nil:
		return "node " + c.Node + " was removed"
	case n.down:
		return "node " + c.Node + " is down"
	case !replica.Supports(n.object):
		return "node " + c.Node + " no longer has " + replica.Requirements
	case c.Problem != "":
		clause, _ := firstClause(c.Problem)
		return "on node " + c.Node + ", " + clause
	}
	return ""
}

// judgeCopies makes an unavailable volume no symptom of its node, because it has a remedy of its own.
func judgeCopies(v *view, c topic, r *replica.Record, claim string) {
	best, other := &r.Copies[0], &r.Copies[1]
	rank := func(c *replica.Copy) int {
		works, current := faultOf(v, c) == "", c.State == replica.Current
		return slices.Index([]bool{works && current, works && c.State == replica.InDoubt, current, works, true}, true)
	}
	if rank(other) < rank(best) || rank(other) == rank(best) && other.Node == r.Primary {
		best, other = other, best
	}
	bestFault, otherFault := faultOf(v, best), faultOf(v, other)
	var details []string
	for _, copy := range r.Copies {
		if _, rest := firstClause(copy.Problem); rest != "" {
			details = append(details, "on node "+copy.Node+", "+copy.Problem)
		}
	}
	c = c.because(few(details))
	const unavailable, single = "no pod can use it", "it would not survive the loss of "
	isRemoved := func(c *replica.Copy) bool { return v.nodeByName[c.Node] == nil }
	survivor := best // only a copy on a node of the cluster can be promoted
	if isRemoved(best) {
		survivor = other
	}
	restore := fmt.Sprintf("scale its workload to 0, and run `sheepctl backup restore-volume %s --replace`", claim)
	switch promote := fmt.Sprintf("`sheepctl volume promote %s --node ", claim); {
	case isRemoved(survivor) && !r.New:
		c.add(Failed, "it has no copy left: "+few([]string{bestFault, otherFault}), "join those nodes again, or "+restore).Effect = unavailable
	case r.New && bestFault != "":
		c.add(Failed, "it cannot be created: "+bestFault, "free disk space on two nodes, or create the claim again with a smaller size").Effect = unavailable
	case best.State == replica.Current && bestFault != "" && isIncomplete(r, other):
		c.add(Failed, "its only up-to-date copy is unavailable: "+bestFault, soleCopyRemedy(other)).Effect = unavailable
	case isIncomplete(r, best) && otherFault != "":
		c.add(Failed, "its only up-to-date copy is unavailable: "+otherFault, soleCopyRemedy(best)).Effect = unavailable
	case best.State == replica.Current && bestFault != "" && isRemoved(other):
		c.add(Failed, "its only up-to-date copy is unavailable: "+bestFault, "bring that copy back. If it is permanently lost, "+restore).Effect = unavailable
	case best.State == replica.Current && bestFault != "":
		c.add(Failed, "its only up-to-date copy is unavailable: "+bestFault, fmt.Sprintf(
			"bring that copy back. If it is permanently lost, restore a backup, or accept older data with %s%s`", promote, other.Node)).Effect = unavailable
	case best.State != replica.Current && otherFault != "":
		c.add(Failed, "either copy may have the newest data, so it waits for both: "+few(slices.DeleteFunc([]string{bestFault, otherFault}, func(s string) bool { return s == "" })),
			fmt.Sprintf("bring both back. If one is permanently lost, accept the other with %s%s`, or restore a backup", promote, survivor.Node)).Effect = unavailable
	case best.State != replica.Current && best.Connected && other.Connected:
		text := fmt.Sprintf("its copies are connected, and are being made equal (%d%%)", max(best.Percent, other.Percent))
		c.add(Warning, text, resyncRemedy).Effect = unavailable + " until that ends"
	case best.State != replica.Current:
		c.add(Warning, "its copies are being compared after both were detached", connectRemedy(r)).Effect = unavailable + " until that ends"
	case otherFault != "":
		c.causedBy(v.downKey(other.Node)).add(Warning, "it has one usable copy: "+otherFault,
			fmt.Sprintf("bring that copy back. Otherwise it is rebuilt on a third node, if one suits its pod; to do that now, run `sheepctl volume rebuild %s --node NODE`", claim)).
			Effect = single + "node " + best.Node
	case other.State != replica.Current && (best.Connected || r.New):
		f := c.add(Warning, fmt.Sprintf("its copy on node %s is being brought up to date (%d%%)", other.Node, best.Percent), resyncRemedy)
		f.Effect, f.Planned = single+"node "+best.Node, true
	case other.State != replica.Current || !best.Connected:
		f := c.add(Warning, fmt.Sprintf("its copies on nodes %s and %s are not connected", best.Node, other.Node), connectRemedy(r))
		f.Effect, f.clue = single+"node "+best.Node, disconnected{}
	}
}

// disconnected is the clue of the finding that a volume's copies are not connected.
type disconnected struct{}

const resyncRemedy = "wait; `sheepctl volume list` shows the progress"

// isIncomplete is false for the copy that a pending promotion has set aside, which only looks like a new one.
func isIncomplete(r *replica.Record, c *replica.Copy) bool {
	setAside := c.Key == "" && r.Peer(c.Node).Since == 0
	return c.HalfBuilt() && !setAside
}

func soleCopyRemedy(halfBuilt *replica.Copy) string {
	return "bring that copy back. If it is permanently lost, restore a backup, because the copy on node " +
		halfBuilt.Node + " is incomplete"
}

func connectRemedy(r *replica.Record) string {
	return fmt.Sprintf("if this lasts, allow TCP port %d between nodes %s and %s, or UDP port 9877 if they use WireGuard, "+
		"and read their `dmesg`", r.Port, r.Copies[0].Node, r.Copies[1].Node)
}

func judgeUpkeep(v *view, c topic, r *replica.Record, claim string) {
	if r.Differing > 0 && r.Primary != "" {
		c.variant("differ").add(Failed, fmt.Sprintf("its copies differ in %s, so a disk may have damaged one", input.FormatSize(r.Differing)),
			fmt.Sprintf("check the data with the application's own tools. If it is sound, overwrite the other copy with `sheepctl volume rebuild %s`; if not, restore a backup", claim)).
			Effect = "a failover may serve damaged data, or the primary does now"
	}
	for _, copy := range r.Copies {
		if copy.Warning != "" && v.isUp(copy.Node) {
			c.variant(copy.Node).quote(Warning, "on node "+copy.Node+", a step fails", copy.Warning, "read that agent's log; an expansion that does not fit ends when you lower the claim's size again")
		}
	}
	judgeCopyLink(v, c, r)
}

// judgeCopyLink warns of a public link that the agents will not move into their tunnel. Where they try,
// judgeEncryption has the outcome.
func judgeCopyLink(v *view, c topic, r *replica.Record) {
	first, second := v.nodeByName[r.Copies[0].Node], v.nodeByName[r.Copies[1].Node]
	if first == nil || second == nil {
		return
	}
	a, b := copyLink(first.object, second.object)
	public := first
	if !wire.IsPublicIP(a) {
		public = second
	}
	if !wire.IsPublicIP(a) && !wire.IsPublicIP(b) {
		return
	}
	for _, n := range []*corev1.Node{first.object, second.object} {
		hasFamily := func(cidr string) bool { return strings.Contains(cidr, ":") == a.Is6() }
		var remedy string
		switch {
		case !slices.Contains(n.Status.DeclaredFeatures, nodefeature.PublicTunnels):
			remedy = "upgrade the agent of node " + n.Name
		case len(n.Spec.PodCIDRs) > 0 && !slices.ContainsFunc(n.Spec.PodCIDRs, hasFamily):
			remedy = "set the agents' node-ip to a private address, or to one of the pods' IP family"
		default:
			continue
		}
		f := c.variant("public").add(Warning, "it is replicated without encryption, over the public IP of node "+public.object.Name, remedy)
		f.Effect = "whoever is on that path can read and change its data"
		return
	}
}

// copyLink returns the node IPs of the first family that both nodes have, as their agents do.
func copyLink(first, second *corev1.Node) (netip.Addr, netip.Addr) {
	for _, a := range wire.NodeIPs(first) {
		for _, b := range wire.NodeIPs(second) {
			if a.Is4() == b.Is4() {
				return a, b
			}
		}
	}
	return netip.Addr{}, netip.Addr{}
}

// describeVolumes lists the replicated ones, the worst first.
func describeVolumes(v *view, found *ledger) (volumes []Volume) {
	problems := map[name][]Finding{}
	for _, f := range found.all {
		if f.Check == replicaCheck && f.Status != OK {
			claim := name{Namespace: f.Namespace, Name: f.Name}
			problems[claim] = append(problems[claim], f.Finding)
		}
	}
	for _, r := range v.replicated() {
		described := Volume{
			Namespace: r.claim.Namespace, Claim: r.claim.Name, Bytes: r.Usable, Status: OK, Compared: r.Compared,
			Findings: problems[r.claim],
		}
		for _, c := range r.Copies {
			described.Copies = append(described.Copies, VolumeCopy{
				Node: c.Node, Primary: c.Node == r.Primary, State: string(c.State), Percent: c.Percent, Down: !v.isUp(c.Node),
			})
		}
		for _, f := range described.Findings {
			if described.Status != Failed {
				described.Status = f.Status
			}
		}
		volumes = append(volumes, described)
	}
	slices.SortStableFunc(volumes, func(a, b Volume) int {
		return cmp.Or(severity[b.Status]-severity[a.Status], cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Claim, b.Claim))
	})
	return volumes
}

// costOfSoleCopies names the machines without which a replicated volume is unavailable.
func costOfSoleCopies(v *view, c costs) {
	for _, r := range v.replicated() {
		for i, copy := range r.Copies {
			peer := r.Copies[1-i]
			if copy.State != replica.Stale && (peer.State != replica.Current || !v.isUp(peer.Node)) {
				c.addVolume(v, copy.Node, r.claim, "the claim %s has no other up-to-date copy", r.claim)
			}
		}
	}
}

// isReplicated reports whether the pod has claims, and only replicated ones. Ephemeral claims count, as they do
// when the controller releases a pod from a lost node.
func (v *view) isReplicated(p *corev1.Pod) bool {
	claims := claimsOf(p)
	return len(claims) > 0 && !slices.ContainsFunc(claims, func(claim name) bool {
		return !slices.ContainsFunc(v.replicated(), func(r replicatedVolume) bool { return r.claim == claim })
	})
}

func countReplicaHosts(v *view) (count int) {
	for _, node := range v.Nodes {
		if replica.Supports(node) {
			count++
		}
	}
	return count
}
