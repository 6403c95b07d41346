package findings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// lossKinds has the worst first.
var lossKinds = []string{"volume", "quorum", "image", "capacity", "pinned", "member", "replica", "address"}

// costs are the machines by name. A server and a node with one name are one machine.
type costs map[string]*Machine

// lossRemedies are for lasting losses, by their kind.
var lossRemedies = map[string]string{
	"quorum":   "keep three healthy servers, each on a machine of its own",
	"image":    "import the image on all nodes, or push it to a registry",
	"capacity": "add a node, or lower the requests or replicas of workloads",
	"pinned":   "give the pods a controller, and let more than one node take them",
	"member":   "run enough members, each on a node of its own",
	"replica":  "run a replica on another node, and keep three healthy servers",
	"address":  "publish it at a VIP, and keep two nodes and three healthy servers",
}

// addVolume records the loss of a local volume. Its remedy has only what the claim lacks, and what the nodes can do.
func (c costs) addVolume(v *view, machine string, claim name, format string, args ...any) {
	subject := subjectOf(claimResource, claim.Namespace, claim.Name)
	loss := Loss{Kind: "volume", Subject: subject, Lasting: true, Message: fmt.Sprintf(format, args...)}
	var steps []string
	if backup := v.backupOf(claim); backup.Newest.IsZero() && !backup.OptedOut {
		steps = append(steps, "back the volume up")
	}
	if v.canReplicate() {
		steps = append(steps, "keep an up-to-date copy on a second node with a replicated volume")
	}
	loss.Remedy = strings.Join(steps, ", and ")
	c.record(machine, loss)
}

// add records a loss with the usual remedy of its kind.
func (c costs) add(machine, kind, subject string, lasting bool, format string, args ...any) {
	loss := Loss{Kind: kind, Subject: subject, Lasting: lasting, Message: fmt.Sprintf(format, args...)}
	if lasting {
		loss.Remedy = lossRemedies[kind]
	}
	c.record(machine, loss)
}

func (c costs) record(machine string, loss Loss) {
	if m := c[machine]; m != nil {
		m.Losses = append(m.Losses, loss)
	}
}

// listMachines works out what the loss of each one costs. That is no finding: most clusters accept some.
func listMachines(v *view) (machines []Machine) {
	c := costs{}
	for _, n := range v.nodes {
		c[n.object.Name] = &Machine{Name: n.object.Name, Node: true, Down: n.down}
	}
	for _, s := range v.servers {
		if c[s.Name] == nil {
			c[s.Name] = &Machine{Name: s.Name, Down: s.down}
		}
		c[s.Name].Server = true
		if v.quorumNeeds(s) {
			c.add(s.Name, "quorum", "cluster", true, "the servers lose their quorum, so %s", noLeaderEffect)
		}
		if v.Status.Leader == "" && !s.down && s.Role != wire.RoleNonvoter {
			c.add(s.Name, "quorum", "cluster", true, "the servers have no leader now, and would need one more server for a quorum")
		}
	}
	named := costOfVolumes(v, c)
	costOfMembers(v, c, named)
	costOfWaiting(v, c, named)
	costOfReplicas(v, c, named)
	costOfSoleCopies(v, c)
	costOfAddresses(v, c)
	for node, images := range soleImages(v) {
		c.add(node, "image", "image/"+images[0], true, "it has the only copy of the imported image(s) %s", some(images))
	}
	if forecast := v.loss.forecast; forecast != nil {
		for _, s := range forecast.shortages {
			c.add(s.Node, "capacity", "node/"+s.Node, true, "%d pod(s) of %s fit on no other node", s.Pods, some(s.Workloads))
		}
	}
	// Without a leader, nobody notices that a node is lost.
	isLeaderless := v.Status != nil && v.Status.Leader == ""
	for _, m := range c {
		m.Unknown = isLeaderless || v.Awaited&FromMembers != 0
		slices.SortFunc(m.Losses, compareLosses)
		m.Losses = orEmpty(m.Losses)
		machines = append(machines, *m)
	}
	slices.SortFunc(machines, func(a, b Machine) int {
		return cmp.Or(weight(a.Losses)-weight(b.Losses), cmp.Compare(a.Name, b.Name))
	})
	return machines
}

func (v *view) quorumNeeds(s *server) bool {
	voters, healthy := v.voters()
	return s.Healthy && s.Role != wire.RoleNonvoter && healthy-1 <= voters/2
}

// failsOver reports whether there would be a leader after the loss of a node's machine. Nothing moves without one.
func (v *view) failsOver(node string) bool {
	n := v.nodeByName[node]
	if n == nil || v.Status == nil {
		return true
	}
	isLast := func(s *server) bool { return v.quorumNeeds(s) && n.hosts(s) }
	return v.Status.Leader != "" && !slices.ContainsFunc(v.servers, isLast)
}

func compareLosses(a, b Loss) int {
	return cmp.Or(weight([]Loss{a})-weight([]Loss{b}), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Message, b.Message))
}

// weight is lower for a worse first loss.
func weight(losses []Loss) int {
	switch {
	case len(losses) == 0:
		return 2 * len(lossKinds)
	case losses[0].Lasting:
		return slices.Index(lossKinds, losses[0].Kind)
	}
	return len(lossKinds) + slices.Index(lossKinds, losses[0].Kind)
}

func lastingLosses(v *view, machine string) (messages []string) {
	if i := slices.IndexFunc(v.machines(), func(m Machine) bool { return m.Name == machine }); i >= 0 {
		for _, loss := range v.machines()[i].Losses {
			if loss.Lasting {
				messages = append(messages, loss.Message)
			}
		}
	}
	return messages
}

// ownerOf names the workload of a pod.
func (v *view) ownerOf(p *corev1.Pod) string {
	if w := v.workloads.Of(p); w != nil {
		return subjectOfWorkload(w)
	}
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
		return strings.ToLower(owner.Kind) + "/" + p.Namespace + "/" + owner.Name
	}
	return "pod/" + p.Namespace + "/" + p.Name
}

// costOfVolumes finds the data on local volumes, and returns the workloads that it has named. An ephemeral
// volume is no loss, because it ends with its pod in any case.
func costOfVolumes(v *view, c costs) (named map[string]bool) {
	local, users := v.nodesOfClaims(), map[name]map[string]bool{}
	named = map[string]bool{}
	ephemeral := map[name]bool{}
	for _, p := range v.Pods {
		for _, claim := range claimsOf(p) {
			if local[claim] == "" {
				continue
			}
			if !outlives(claim, p) {
				ephemeral[claim] = true
				continue
			}
			if users[claim] == nil {
				users[claim] = map[string]bool{}
			}
			users[claim][v.ownerOf(p)], named[v.ownerOf(p)] = true, true
		}
	}
	for claim, node := range local {
		if ephemeral[claim] && len(users[claim]) == 0 || v.isSpreadMember(claim) {
			continue
		}
		if len(users[claim]) == 0 {
			c.addVolume(v, node, claim, "the data of the claim %s is on a local volume of this machine", claim)
			continue
		}
		c.addVolume(v, node, claim, "%s keeps its data (claim %s) on a local volume of this machine, and cannot use it anywhere else",
			some(slices.Sorted(maps.Keys(users[claim]))), claim.Name)
	}
	return named
}

// costOfReplicas finds the workloads that serve from one node only.
func costOfReplicas(v *view, c costs, named map[string]bool) {
	type placed struct {
		pod    *corev1.Pod
		count  int
		spread bool
	}
	byOwner := map[any]*placed{}
	for _, p := range v.Pods {
		if !wire.PodActive(p) || p.Spec.NodeName == "" {
			continue
		}
		var key any = p
		if w := v.workloads.Of(p); w != nil {
			if w.Kind == "DaemonSet" || w.Kind == "Job" || w.Kind == "CronJob" || w.Health == workload.Idle {
				continue
			}
			key = w
		} else if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
			key = owner.UID
		}
		if byOwner[key] == nil {
			byOwner[key] = &placed{pod: p}
		}
		at := byOwner[key]
		at.count, at.spread = at.count+1, at.spread || p.Spec.NodeName != at.pod.Spec.NodeName
	}
	for _, at := range byOwner {
		if at.spread {
			continue
		}
		if subject := v.ownerOf(at.pod); !named[subject] {
			costOfWorkload(v, c, subject, at.pod, at.count)
		}
	}
}

func costOfWorkload(v *view, c costs, subject string, p *corev1.Pod, count int) {
	node, owner, has := p.Spec.NodeName, metav1.GetControllerOfNoCopy(p), subject+" has its only pod here"
	if count > 1 {
		has = fmt.Sprintf("%s has all its %d pods here", subject, count)
	}
	switch ties := v.tiesOf(p); {
	case ties.HostPath != "":
		c.record(node, Loss{Kind: "volume", Subject: subject, Lasting: true, Remedy: hostPathRemedy,
			Message: fmt.Sprintf("%s keeps its data in the hostPath %s of this machine", subject, ties.HostPath)})
	case owner == nil:
		c.add(node, "pinned", subject, true, "%s has no controller that would replace it", subject)
	case len(v.nodes) == 1 || v.loss.placement != nil && v.loss.placement.Pinned(p):
		c.add(node, "pinned", subject, true, "%s, and no other node may take it", has)
	case v.awaitsRelease(p, ties):
		c.record(node, Loss{Kind: "replica", Subject: subject, Lasting: true, Remedy: v.singleWriterRemedy(node),
			Message: has + ", and is down until the machine returns or is declared off"})
	case !v.failsOver(node):
		c.add(node, "replica", subject, true, "%s, and is down until the servers have a quorum again", has)
	case count == 1 && ties.Written != "":
		c.record(node, Loss{Kind: "replica", Subject: subject, Remedy: emptyDirRemedy,
			Message: fmt.Sprintf("%s, and is down until that pod is evicted. Its replacement lacks the data of the volume %s", has, ties.Written)})
	default:
		c.add(node, "replica", subject, false, "%s, and is down until another node has started one", has)
	}
}

func costOfAddresses(v *view, c costs) {
	owners := map[string]string{}
	for _, n := range v.Nodes {
		for _, a := range wire.AddressesOf(n) {
			owners[a.Address] = n.Name
		}
	}
	// Only an address that is the sole one counts for each site, or this would be sites times nodes.
	sole, shared := map[string][]string{}, map[string]bool{}
	publish := func(what string, addresses []string) {
		if len(addresses) == 0 {
			return
		}
		if node := owners[addresses[0]]; !slices.ContainsFunc(addresses, func(a string) bool { return owners[a] != node }) {
			sole[node] = append(sole[node], what)
			return
		}
		for _, a := range addresses {
			shared[owners[a]] = true
		}
	}
	for _, s := range v.published().sites {
		publish(s.label(), s.Addresses)
	}
	for _, s := range v.Services {
		var addresses []string
		for _, in := range s.Status.LoadBalancer.Ingress {
			addresses = append(addresses, in.IP)
		}
		if len(addresses) == 0 {
			continue
		}
		subject := subjectOf("services", s.Namespace, s.Name)
		vip := "the VIP " + some(addresses) + " of " + subject
		owner := s.Annotations[wire.AnnotationVIPOwner]
		if proxy := v.service(wire.IngressNamespace, wire.IngressService); proxy != nil && lentports.Borrows(s) {
			owner = proxy.Annotations[wire.AnnotationVIPOwner]
		}
		switch {
		case lbstatus.UsesNodeAddresses(s):
			publish(subject, addresses)
		case len(v.nodes)-len(v.downNodes) <= 1:
			c.add(owner, "address", subject, true, "no other node can take %s", vip)
		case !v.failsOver(owner):
			c.add(owner, "address", subject, true, "%s is down, because it cannot move without a quorum", vip)
		default:
			c.add(owner, "address", subject, false, "%s moves to another node, and its connections break", vip)
		}
	}
	for node, names := range sole {
		c.add(node, "address", "node/"+node, true, "it has the only address of %s", some(names))
	}
	for node := range shared {
		c.add(node, "address", "node/"+node, true, "clients that know a site or a Service by this machine's address must try another one")
	}
}
