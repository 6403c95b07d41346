package remove

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/drain"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/replicated"
)

// planRemoval says what leaves, and what that costs the servers. added is the number of servers that join first.
func planRemoval(d departure, members []wire.Member, added int) (p dialogue.Plan, err error) {
	switch {
	case d.node != nil && d.member != nil:
		p.Say("will remove node %s and server %s", d.Node, d.member.Name)
	case d.node != nil:
		p.Say("will remove node %s", d.Node)
	case d.member != nil:
		p.Say("will remove server %s", d.member.Name)
	default:
		p.Say("%s has left the cluster already", d.Name)
		return p, nil
	}
	serverWorks := d.member != nil && d.member.Healthy
	stillWorks := d.drains || serverWorks
	if d.host == nil && stillWorks {
		return p, fmt.Errorf("%w\n%s still works in the cluster, but cannot be stopped over SSH. Repair the access, name it as USER@HOST, or switch the machine off", d.whyNot, d.Name)
	}
	if d.host == nil {
		p.Say("%v", d.whyNot)
		p.Cost("%s will be removed as permanently lost. Make sure that its old system is off, or its pods may run twice", d.Name)
		if d.node != nil {
			p.Cost("the agent join tokens will be revoked, so that %s cannot come back by itself. Other nodes are not affected", d.Name)
		}
	}
	if d.member != nil {
		warning, err := QuorumWithout(*d.member, members, added)
		switch {
		case err != nil:
			return p, err
		case warning != "" && d.Successor != "":
			p.Cost("until its successor has joined, %s", warning)
		case warning != "":
			p.Cost("%s. To avoid that, use `sheepctl cluster replace`", warning)
		}
	}
	return p, nil
}

// QuorumWithout says what the removal of a server costs, after others were added. It fails if that is the quorum.
func QuorumWithout(gone wire.Member, members []wire.Member, added int) (warning string, err error) {
	rest := slices.DeleteFunc(slices.Clone(members), func(s wire.Member) bool { return s.ID == gone.ID })
	before, after := tolerance(members, 0), tolerance(rest, added)
	switch {
	case len(rest)+added == 0:
		return "", fmt.Errorf("%s is the only server, and holds the cluster's state: replace it with another machine, or add servers first", gone.Name)
	case after < 0:
		return "", fmt.Errorf("without %s the cluster would lose its quorum: %w. Repair or remove that one first", gone.Name, objects.HealthyVoters(rest...))
	case after >= before:
		return "", nil
	case after == 0:
		warning = ", so no failure at all"
	}
	return fmt.Sprintf("with %d server(s) left, the cluster survives the loss of %d instead of %d%s", len(rest), after, before, warning), nil
}

// tolerance is how many more servers may fail. It is negative without a quorum.
func tolerance(members []wire.Member, added int) int {
	voters, healthy := added, added
	for _, m := range members {
		if m.Role != wire.RoleNonvoter {
			if voters++; m.Healthy {
				healthy++
			}
		}
	}
	return healthy - (voters/2 + 1)
}

// planNodeRemoval says what the removal of a node costs its volumes and pods.
func planNodeRemoval(d departure, volumes []corev1.PersistentVolume, evictions findings.Drain) (p dialogue.Plan) {
	if claims := replicated.SoleCopies(d.Node, volumes); len(claims) > 0 {
		p.Cost("%s has the only up-to-date copy of these replicated volumes: %s. To keep their data, wait until `sheepctl volume list` shows two", d.Node, dialogue.Some(claims))
	}
	var deleted []string
	for _, v := range volumes {
		moves := d.copiesKept && resource.IsLocalData(&v) // see announceKept
		if deletedvolume.Is(&v) && resource.NodeOfVolume(&v) == d.Node && !moves {
			deleted = append(deleted, v.Spec.ClaimRef.Namespace+"/"+v.Spec.ClaimRef.Name)
		}
	}
	volumes = slices.DeleteFunc(slices.Clone(volumes), func(v corev1.PersistentVolume) bool { return deletedvolume.Is(&v) })
	dialogue.About(deleted, p.Say, "the data of these deleted claims stays on %[2]s, so the cluster can no longer bring it back: %[1]s", d.Node)
	if d.replacing { // the successor gets those of the local class
		volumes = slices.DeleteFunc(slices.Clone(volumes), func(v corev1.PersistentVolume) bool { return resource.IsLocalData(&v) })
	}
	if local := objects.ClaimsOn(d.Node, volumes); len(local) > 0 && d.host == nil {
		p.Cost("the data of these volumes is lost with %s: %s. Their pods stay Pending until you delete the claims", d.Node, dialogue.Some(local))
	} else if len(local) > 0 {
		p.Cost("the data of these volumes stays on %s, and no other node has a copy: %s. It is in %s/local-volumes. Their pods stay Pending until %[1]s returns, or until you delete the claims",
			d.Node, dialogue.Some(local), d.host.Services[layout.Agent].DataDir())
		movable := slices.DeleteFunc(slices.Clone(volumes), func(v corev1.PersistentVolume) bool {
			return !resource.IsLocalData(&v) || v.Status.Phase != corev1.VolumeBound
		})
		if claims := objects.ClaimsOn(d.Node, movable); len(claims) > 0 && d.drains {
			p.Say("to take a claim and its pods to another node first, run `%s`", volumemove.Command(claims[0]))
		}
	}
	if d.host == nil { // the rest is lost already
		evictions = findings.Drain{Unowned: evictions.Unowned, Stranded: evictions.Stranded}
	}
	p = append(p, drain.PlanEvictions(d.Node, evictions)...)
	dialogue.About(evictions.HostPath, p.Cost, "the data in the hostPath volumes of these pods stays on %[2]s: %[1]s", d.Node)
	if !d.drains {
		dialogue.About(evictions.Pods, p.Cost, "the agent of %[2]s does not respond, so these pods will be stopped without an eviction: %[1]s", d.Node)
	}
	takesPods := func(n corev1.Node) bool { return n.Name != d.Node && !n.Spec.Unschedulable && objects.IsReady(n) }
	if d.Successor == "" && slices.ContainsFunc(d.allNodes, takesPods) {
		dialogue.About(evictions.Stranded, p.Outage, "no other node can take these pods, so they stay Pending: %s")
	} else if d.Successor == "" {
		dialogue.About(evictions.Stranded, p.Cost, "no other node takes pods, so these stop until you add one: %s")
	}
	return p
}
