package findings

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// chain links each finding to its cause. Each link is one rule, whatever lies further down:
//
//	site       its Service, its VIP, or the node that has its address    (chain_sites.go)
//	Service    the workload of its pods                                  (chain_sites.go)
//	workload   its pod                                                   (here)
//	pod        its claim, its node, or the node that it waits for        (here, chain_waiting.go)
//	program    its full volume, or the node of its set's other members   (chain_pods.go)
//	claim      its node, its disk, or its move                           (here)
//	node       its network, its cordon, or a drill or a command          (chain_operations.go)
//
// A link needs a reference between objects, and a cause that began before its effect and still holds. Whatever
// lacks one of those is at most a suspect (suspects.go). So no link leads from one application to another: a name
// in a variable does not prove that it is needed. The rules return values, and advice.go has the words.
//
// Some causes are no problem by themselves, such as a cordon or a workload that starts. The chain makes their
// findings, and the report has those only while they explain a finding of a check.
type chain struct {
	*view
	ledger *ledger
	// implied takes the findings that the chain makes.
	implied ledger
	links   map[*draft]link

	podsByWorkload     map[string][]*corev1.Pod // by key
	workloadsByService map[name][]*Workload
	movesByClaim       map[name]*volumemove.Move
	troubles           map[string]*trouble   // by the key of a workload
	candidates         map[string][]*trouble // by namespace
}

// A clue is what a check knows about a finding's cause.
type clue interface {
	follow(*chain, *draft) link
}

// link is the result of a rule.
type link struct {
	// cause is nil if the rule has proven none.
	cause *draft
	// alternative continues the remedy with another way out for this finding.
	alternative string
	// app is set if the fault lies in an application, or in something that it may need.
	app *application
}

// explain links the findings of the checks, and adds the causes that are no finding of a check.
func explain(v *view, found *ledger) {
	c := &chain{view: v, ledger: found, implied: ledger{byKey: map[string]*draft{}}, links: map[*draft]link{}}
	c.workloadsByService = map[name][]*Workload{}
	c.troubles = map[string]*trouble{}
	var problems []*draft
	for _, d := range found.all {
		if d.Status != OK {
			problems = append(problems, d)
		}
	}
	c.date(problems)
	for _, d := range problems {
		if d.clue != nil && c.found(d.CausedBy) == nil {
			c.attach(d, d.clue.follow(c, d))
		}
	}
	// Only the ends of those links show when a cause began.
	for _, d := range problems {
		tooLate := d.onset != nil && d.Since.Before(c.end(d).began.notBefore)
		if d.Check == siteCheck && tooLate && d.provenBy != d.CausedBy {
			d.CausedBy = ""
			c.links[d] = link{app: c.links[d].app}
		}
	}
	for i := 0; i < len(problems); i++ {
		if cause := c.found(problems[i].CausedBy); cause != nil && found.byKey[cause.Key] == nil {
			found.record(cause)
			problems = append(problems, cause)
		}
	}
	c.gatherUnchecked(problems)
	for _, d := range problems {
		c.investigate(d)
	}
	c.describeOperation(problems)
	for _, d := range problems {
		c.advise(d)
	}
	c.markFailingRequests(problems)
}

// follow takes disk pressure as proof too, because the agent stops new pods before its disk is quite full.
func (p cannotStartPods) follow(c *chain, _ *draft) link {
	return link{cause: cmp.Or(c.fullDisk(p.node, c.dataDisk(p.node)), c.diskPressure(p.node))}
}

// found returns the finding with a key, or nil.
func (c *chain) found(key string) *draft { return cmp.Or(c.ledger.byKey[key], c.implied.byKey[key]) }

// failure returns the finding with a key if it has failed, or else nil.
func (c *chain) failure(key string) *draft {
	if d := c.found(key); d != nil && d.Status == Failed {
		return d
	}
	return nil
}

// imply takes the findings that the chain makes in the name of a check.
func (c *chain) imply(check string) *results { return &results{check: check, ledger: &c.implied} }

// attach ignores a link that would close a circle.
func (c *chain) attach(d *draft, l link) {
	if l == (link{}) || (l.cause != nil && c.end(l.cause) == d) {
		return
	}
	c.links[d] = l
	if l.cause != nil {
		d.CausedBy = l.cause.Key
	}
}

// end returns the last cause of a finding, which may be that finding.
func (c *chain) end(d *draft) *draft {
	for range longestChain {
		next := c.found(d.CausedBy)
		if next == nil {
			break
		}
		d = next
	}
	return d
}

// podsOfWorkload includes those that have ended.
func (c *chain) podsOfWorkload(w *Workload) []*corev1.Pod {
	if c.podsByWorkload == nil {
		c.podsByWorkload = map[string][]*corev1.Pod{}
		keys := map[*Workload]string{}
		for _, p := range c.Pods {
			owner := c.workloads.Of(p)
			if owner == nil {
				continue
			}
			if keys[owner] == "" {
				keys[owner] = workloadKey(owner)
			}
			c.podsByWorkload[keys[owner]] = append(c.podsByWorkload[keys[owner]], p)
		}
	}
	return c.podsByWorkload[workloadKey(w)]
}

// failingWorkload is the clue of a workload that has a Cause.
type failingWorkload struct{ *Workload }

// follow takes the pod that shows the problem. Evictions have no such pod.
func (w failingWorkload) follow(c *chain, d *draft) (l link) {
	evidence := w.Cause.Evidence
	pod := c.pod(w.Namespace, w.Cause.Pod)
	if w.Cause.Pod != "" {
		l = c.behindPod(d, pod)
	} else if evidence.Nature == workload.Evictions {
		for _, p := range c.podsOfWorkload(w.Workload) {
			l.cause = cmp.Or(l.cause, c.behindEviction(p))
		}
	}
	if l.cause != nil || evidence.Nature != workload.Program {
		return l
	}
	if l.cause = c.behindProgram(d, pod); l.cause == nil {
		l.app = c.applicationOf(d, []*corev1.Pod{pod})
		l.app.othersWork = evidence.Rolling && w.Ready > 0
	}
	return l
}

// behindPod takes a pod that is not well, and the finding of its workload.
func (c *chain) behindPod(d *draft, pod *corev1.Pod) link {
	lostNode := c.found(c.downKey(pod.Spec.NodeName))
	if pod.Status.Phase == corev1.PodFailed && !wasDisrupted(pod) {
		return link{cause: c.behindEviction(pod)}
	}
	for _, claim := range claimsOf(pod) {
		if l, decided := c.behindClaim(d, pod, claim); decided {
			return l
		}
	}
	switch {
	case lostNode != nil:
		return link{cause: lostNode, alternative: c.besidesReturn(pod)}
	case pod.Spec.NodeName == "":
		return c.behindWaiting(pod)
	case pod.Status.Phase == corev1.PodPending && d.nature() != workload.Evident:
		return link{cause: c.diskPressure(pod.Spec.NodeName)}
	}
	return link{cause: c.behindEviction(pod)}
}

// nature is Stalled for a workload that only starts.
func (d *draft) nature() workload.Nature {
	if d.workload == nil {
		return workload.Stalled
	}
	return d.workload.Cause.Evidence.Nature
}

// wasDisrupted reports whether the cluster has ended a pod, and not its program.
func wasDisrupted(pod *corev1.Pod) bool {
	const shutdownReason = "Terminated"
	isTarget := func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
	}
	return pod.Status.Reason == shutdownReason || slices.ContainsFunc(pod.Status.Conditions, isTarget)
}

// behindClaim reports whether one of a pod's claims decides what is wrong with the pod.
func (c *chain) behindClaim(d *draft, pod *corev1.Pod, claim name) (_ link, decided bool) {
	subject := subjectOfClaim(claim)
	waits := pod.Spec.NodeName == ""
	node := c.nodesOfClaims()[claim]
	lostNode := c.found(c.downKey(node))
	ofClaim := c.found(claimCheck + ":" + subject)
	if waits && outlives(claim, pod) {
		if remedy := c.wayBackTo(claim); remedy != "" {
			d.Remedy = remedy
			return link{}, true
		}
	}
	var l link
	switch unavailable := c.failure(replicaCheck + ":" + subject); {
	case waits && outlives(claim, pod) && c.mayRestore(claim):
		d.Remedy = fmt.Sprintf("if its claim was deleted by mistake, run `sheepctl backup restore-volume %s`. "+
			"Otherwise create the claim, which starts empty", claim)
		return link{}, true
	case unavailable != nil:
		l.cause = unavailable
	case lostNode != nil && outlives(claim, pod):
		d.Effect += fmt.Sprintf(" until node %s returns, which has the local volume of its claim %s", node, claim.Name)
		l.cause = lostNode
		l.alternative = ": the data is only there. If it is permanently lost, restore the claim from a backup"
	case lostNode != nil: // but the pod's successor needs nothing from that node
		l.cause = lostNode
	case c.blockedVolume(claim) != nil, node == "" && waits && c.isPending(claim):
		l.cause = ofClaim // a claim without a finding waits for the pod
	default:
		l.cause = c.moveOf(claim, pod)
	}
	return l, l.cause != nil
}

func (c *chain) behindEviction(pod *corev1.Pod) *draft {
	if pod.Status.Reason != "Evicted" {
		return nil
	}
	return cmp.Or(c.diskPressure(pod.Spec.NodeName), c.fillingDiskOf(pod))
}

// fillingDiskOf returns the finding of a disk that has one of a pod's claims, and is nearly full.
// A node stops a fast writer before it reports pressure, and it reports none for a disk that only has volumes.
func (c *chain) fillingDiskOf(pod *corev1.Pod) *draft {
	node := pod.Spec.NodeName
	usage := c.Usage[node]
	if usage.NodeUsage == nil || c.found(nodeKey(node)+":"+string(corev1.NodeMemoryPressure)) != nil {
		return nil
	}
	for _, claim := range claimsOf(pod) {
		m := c.measurements()[claim]
		if m.ClaimUsage == nil {
			continue
		}
		if d := c.found(nodeDiskKey(node, m.Disk)); d != nil && d.Status != OK {
			return d
		}
	}
	return nil
}

func (c *chain) diskPressure(node string) *draft {
	return c.found(nodeKey(node) + ":" + string(corev1.NodeDiskPressure))
}
