package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// chain links each finding to its cause. Each link is one rule, whatever lies further down:
//
//	site       its Service, the node that has its address, or a workload that it needs  (chain_sites.go)
//	Service    the workload of its pods                                                 (chain_sites.go)
//	workload   its pod, or a workload that it needs                                     (chain_needs.go)
//	pod        its claim, its node, or the node that it waits for                       (here, chain_waiting.go)
//	claim      its node, its disk, or its move                                          (here)
//	node       its cordon, or a drill or a command                                      (chain_operations.go)
//
// Some causes are no problem by themselves, such as a cordon or a database that starts. The chain makes their
// findings, and the report has those only while they explain a finding of a check.
type chain struct {
	*view
	ledger *ledger
	// implied takes the findings that the chain makes.
	implied ledger
	links   map[*draft]link

	podsByWorkload     map[string][]*corev1.Pod // by key
	workloadsByService map[name][]*Workload
	fullDisks          map[string]*draft // by the namespace of their claims
	movesByClaim       map[name]*volumemove.Move
	casualties         *casualties
}

// link is the result of a rule.
type link struct {
	// cause is nil if the rule has found none.
	cause *draft
	// alternative continues the remedy with another way out for this finding.
	alternative string
	// needed is set if the cause is a workload or a Service that the finding's application needs.
	needed bool
	// suspect says that the cause is not proven. It only goes into the remedy.
	suspect bool
}

// explain links the findings of the checks, and adds the causes that are no finding of a check.
func explain(v *view, found *ledger) {
	c := &chain{view: v, ledger: found, implied: ledger{byKey: map[string]*draft{}}, links: map[*draft]link{}}
	c.workloadsByService = map[name][]*Workload{}
	var problems []*draft
	for _, d := range found.all {
		if d.Status != OK {
			problems = append(problems, d)
		}
	}
	for _, d := range problems {
		if c.found(d.CausedBy) == nil {
			c.attach(d, c.directCause(d))
		}
	}
	// Nothing but the names and the times shows what an application needs, so those links come last.
	for _, d := range problems {
		if c.found(d.CausedBy) == nil {
			c.attach(d, c.neededCause(d))
		}
	}
	for i := 0; i < len(problems); i++ {
		if cause := c.found(problems[i].CausedBy); cause != nil && found.byKey[cause.Key] == nil {
			found.record(cause)
			problems = append(problems, cause)
		}
	}
	c.describeOperation(problems)
	for _, d := range problems {
		c.advise(d)
	}
}

func (c *chain) directCause(d *draft) link {
	switch clue := d.clue.(type) {
	case siteErrors:
		return link{cause: c.behindRequests(clue)}
	case noEndpoints:
		return link{cause: c.behindService(clue.service)}
	case *Workload:
		return c.behindWorkload(d, clue)
	case *node:
		return link{cause: c.behindNode(clue)}
	case disconnected:
		return link{cause: c.behindHandover(name{Namespace: d.Namespace, Name: d.Name})}
	case unreachablePods:
		return link{cause: c.behindPeers(clue.node)}
	case cannotStartPods:
		return link{cause: c.fullDisk(clue.node, c.dataDisk(clue.node))}
	case *server:
		return link{cause: c.operationIf(c.mayStopServer(clue))}
	case mixedVersions:
		return link{cause: c.operationIf(c.isUpgrading())}
	}
	return link{}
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
	if l.cause != nil && !l.suspect {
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

// advise gives a finding the remedy of its chain's end. The report's workloads show that remedy too.
func (c *chain) advise(d *draft) {
	l, linked := c.links[d]
	if !linked || d.Namespace == "" || d.Check == vipCheck {
		return
	}
	delete(c.links, d) // a cause is advised before its symptoms, and only once
	switch {
	case l.cause == nil:
		d.Remedy += l.alternative
	case l.needed:
		d.Remedy = c.adviceForDependent(d, l) + ". Otherwise " + withoutUndo(d)
	default:
		d.Remedy = c.adviceOf(l.cause, d.Namespace)
		if c.end(d).Key != operationKey {
			d.Remedy += l.alternative
		} else if c.Operation.Command == "" {
			d.Remedy += c.howToSurvive(d)
		}
	}
	if w, ok := d.clue.(*Workload); ok {
		w.Cause.Remedy = d.Remedy
	}
}

// adviceOf returns the remedy that a cause has for its symptoms in a namespace.
func (c *chain) adviceOf(cause *draft, namespace string) string {
	c.advise(cause)
	if cause.Namespace == namespace {
		return cause.Remedy
	}
	end := c.end(cause)
	if end.Check == operationCheck {
		return end.Remedy
	}
	return cmp.Or(end.advice, askAdministrator)
}

const askAdministrator = "have the cluster's administrator run `sheepctl doctor`"

// adviceForDependent names neither the node nor the workload to another namespace, whose users may not see them.
func (c *chain) adviceForDependent(d *draft, l link) string {
	if l.cause.Namespace != d.Namespace {
		return "something that this may need has failed outside its namespace, so " + askAdministrator
	}
	return fmt.Sprintf("this may need %s, so %s", l.cause.Subject, c.adviceOf(l.cause, d.Namespace))
}

// withoutUndo returns a finding's own remedy, without the advice to undo a rollout.
func withoutUndo(d *draft) string {
	if w, ok := d.clue.(*Workload); ok {
		return strings.TrimSuffix(d.Remedy, workload.Undo(w.Cause))
	}
	return d.Remedy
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

// behindWorkload follows the pod that shows the problem. Evictions have no such pod.
func (c *chain) behindWorkload(d *draft, w *Workload) link {
	if w.Cause.Pod != "" {
		return c.behindPod(d, c.pod(w.Namespace, w.Cause.Pod))
	}
	for _, p := range c.podsOfWorkload(w) {
		if cause := c.behindEviction(p); cause != nil {
			return link{cause: cause}
		}
	}
	return link{}
}

// behindPod takes a pod that is not well, and the finding of its workload.
func (c *chain) behindPod(d *draft, pod *corev1.Pod) link {
	lostNode := c.found(c.downKey(pod.Spec.NodeName))
	if pod.Status.Phase == corev1.PodFailed && !wasDisrupted(pod) {
		return link{cause: c.behindFailure(pod)}
	}
	for _, claim := range claimsOf(pod) {
		if l, decided := c.behindClaim(d, pod, claim); decided {
			return l
		}
	}
	switch {
	case lostNode != nil:
		return link{cause: lostNode, alternative: ", or wait until its pods are replaced on other nodes"}
	case pod.Spec.NodeName == "":
		return c.behindWaiting(pod)
	}
	return link{cause: c.behindFailure(pod)}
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

// behindFailure returns the full disk behind a pod that is evicted, or whose program fails.
func (c *chain) behindFailure(pod *corev1.Pod) *draft {
	if cause := c.behindEviction(pod); cause != nil {
		return cause
	}
	if pod.Status.Phase == corev1.PodPending {
		return c.diskPressure(pod.Spec.NodeName)
	}
	return c.fullClaimOf(pod)
}

func (c *chain) behindEviction(pod *corev1.Pod) *draft {
	if pod.Status.Reason != "Evicted" {
		return nil
	}
	return c.diskPressure(pod.Spec.NodeName)
}

func (c *chain) diskPressure(node string) *draft {
	return c.found(nodeKey(node) + ":" + string(corev1.NodeDiskPressure))
}

// fullClaimOf returns the failed finding about the space of one of a pod's claims, or nil.
func (c *chain) fullClaimOf(pod *corev1.Pod) *draft {
	for _, claim := range claimsOf(pod) {
		m := c.measurements()[claim]
		if m.ClaimUsage == nil {
			continue
		}
		disk := c.failure(nodeDiskKey(m.node.object.Name, m.Disk))
		if full := cmp.Or(disk, c.failure(claimSpaceCheck+":"+subjectOfClaim(claim))); full != nil {
			return full
		}
	}
	return nil
}
