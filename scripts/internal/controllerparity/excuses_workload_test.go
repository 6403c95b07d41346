package controllerparity

import (
	"fmt"
	"slices"
	"strings"
)

// ordinals returns the StatefulSet's first ordinal, the first one that it updates, and the first unwanted one.
func (c *scene) ordinals() (first, partition, end int) {
	spec := c.specs[theStatefulSet]
	first = spec.number("ordinals.start")
	partition = first + spec.number("updateStrategy.rollingUpdate.partition")
	return first, partition, first + amount(c.shepherd[theStatefulSet]["spec.replicas"])
}

func (c *scene) isPodOf(workload string, m mismatch) bool {
	return m.kind() == "Pod" && c.either(m.key).owner() == workload
}

func (c *scene) rolls(workload string) bool {
	return c.specs[workload].text("updateStrategy.type") != "OnDelete"
}

// isReplaced reports whether Shepherd has updated a StatefulSet's pod, or has begun to.
func (c *scene) isReplaced(key string) bool {
	pod := c.shepherd[key]
	return !pod.active() || pod["image"] == c.image(theStatefulSet)
}

// hasReplacedStuckPod finds a pod from the partition on for which Kubernetes waits, and which has not just started.
func (c *scene) hasReplacedStuckPod() bool {
	_, partition, end := c.ordinals()
	for n := partition; n < end; n++ {
		key := fmt.Sprint("Pod/web-", n)
		pod := c.kubernetes[key]
		if pod.active() && !pod.ready() && !isStarting(pod) && pod["image"] != c.image(theStatefulSet) && c.isReplaced(key) {
			return true
		}
	}
	return false
}

func isStarting(pod fields) bool { return !pod.ready() && strings.HasPrefix(pod["image"], "starting") }

// rollsPastStuckPod accepts that pod's replacement, and the steps that have waited for it.
func rollsPastStuckPod(c *scene, m mismatch) bool {
	if !c.isPodOf(theStatefulSet, m) || !c.rolls(theStatefulSet) || !c.hasReplacedStuckPod() {
		return false
	}
	first, partition, end := c.ordinals()
	switch n, waiting := amount(suffixOf(m.key)), c.kubernetes[m.key]; {
	case n < first || n >= end:
		return !c.shepherd[m.key].active()
	case n < partition || isStarting(waiting):
		return false
	case waiting.ready() && waiting["image"] == c.image(theStatefulSet):
		return false
	case waiting.ready():
		return c.isReplaced(m.key) && c.mayStopReadyPod(n)
	}
	return c.isReplaced(m.key)
}

// mayStopReadyPod reports whether the pods above an ordinal are replaced, and leave room within maxUnavailable.
func (c *scene) mayStopReadyPod(ordinal int) bool {
	_, _, end := c.ordinals()
	spare := max(c.specs[theStatefulSet].number("updateStrategy.rollingUpdate.maxUnavailable"), 1)
	for n := ordinal + 1; n < end; n++ {
		key := fmt.Sprint("Pod/web-", n)
		if !c.isReplaced(key) {
			return false
		}
		if pod := c.shepherd[key]; !pod.active() || !pod.ready() {
			spare--
		}
	}
	return spare > 0
}

func completesOnDeleteRollout(c *scene, m mismatch) bool {
	set := c.shepherd[theStatefulSet]
	return m.is(theStatefulSet, "currentRevision") && !c.rolls(theStatefulSet) &&
		m.shepherd == set["updateRevision"] && isRolledOut(set)
}

func createsNoClaimWithoutPod(c *scene, m mismatch) bool {
	pod := usersOfClaim(m.key)
	return strings.HasPrefix(m.key, "PersistentVolumeClaim/data-") && m.onlyInKubernetes() &&
		(c.untouched(m.key) || c.lastStepIs("delete PersistentVolumeClaim/") || c.before[m.key].deleting()) &&
		c.shepherd[theQuota] != nil && c.kubernetes[pod] == nil && c.shepherd[pod] == nil
}

// keepsOrderAfterNodeDeletion accepts the lack of a new pod above one that is not ready.
func keepsOrderAfterNodeDeletion(c *scene, m mismatch) bool {
	if !c.isPodOf(theStatefulSet, m) || !m.onlyInKubernetes() || !c.lastStepIs("delete Node/"+c.before[m.key]["node"]) {
		return false
	}
	first, _, _ := c.ordinals()
	n := amount(suffixOf(m.key))
	ordered := c.specs[theStatefulSet]["podManagementPolicy"] == nil
	return ordered && n > first && !c.shepherd[fmt.Sprint("Pod/web-", n-1)].ready()
}

// takesDaemon reports whether the DaemonSet's template fits a node's name and taints.
func (c *scene) takesDaemon(node string) bool {
	words := strings.Fields(c.specs[theDaemonSet].text("template"))
	tainted := strings.Contains(c.shepherd["Node/"+node]["taints"], "test:")
	return (node == "a" || !slices.Contains(words, "a")) && (!tainted || slices.Contains(words, "tolerant"))
}

func (c *scene) isOldDaemon(pod fields) bool {
	return pod.owner() == theDaemonSet && pod["image"] != c.image(theDaemonSet)
}

// rollsFurther reports whether a mismatch shows the DaemonSet's rollout further in one cluster than in the other.
func (c *scene) rollsFurther(ahead, behind state, m mismatch) bool {
	if !c.isPodOf(theDaemonSet, m) || !c.rolls(theDaemonSet) {
		return false
	}
	if c.isOldDaemon(c.either(m.key)) {
		return behind[m.key].active() && !ahead[m.key].active()
	}
	return behind[m.key] == nil
}

func waitsForFreshDaemon(c *scene, m mismatch) bool {
	old := c.replicaCounts(c.shepherd.where("Pod", c.isOldDaemon), c.shepherd[theDaemonSet])
	return old["readyReplicas"] > old["availableReplicas"] && c.rollsFurther(c.kubernetes, c.shepherd, m)
}

// updatesAdoptedDaemon applies only while Kubernetes counts more pods as updated than have the template.
func updatesAdoptedDaemon(c *scene, m mismatch) bool {
	const updated = "updatedNumberScheduled"
	miscounts := amount(c.kubernetes[theDaemonSet][updated]) > c.daemonCounts(c.kubernetes)[updated]
	if !miscounts || !slices.Contains(c.steps, "delete DaemonSet/web Orphan") {
		return false
	}
	if m.is(theDaemonSet, updated) {
		return amount(m.shepherd) == c.daemonCounts(c.shepherd)[updated]
	}
	return c.rollsFurther(c.shepherd, c.kubernetes, m)
}

func keepsDaemonWithoutSuccessor(c *scene, m mismatch) bool {
	node := suffixOf(m.key)
	return strings.Contains(c.shepherd["Node/"+node]["taints"], "test:NoSchedule") && !c.takesDaemon(node) &&
		c.isOldDaemon(c.shepherd[m.key]) && c.rollsFurther(c.kubernetes, c.shepherd, m)
}

// ignoresMisscheduledDaemon accepts progress on the wanted nodes, while Kubernetes waits for a pod on another.
func ignoresMisscheduledDaemon(c *scene, m mismatch) bool {
	return c.kubernetes[theDaemonSet]["numberMisscheduled"] != "" && c.takesDaemon(suffixOf(m.key)) &&
		c.rollsFurther(c.shepherd, c.kubernetes, m)
}

func keepsNewestDaemonRevisions(c *scene, m mismatch) bool {
	return m.kind() == "ControllerRevision" && m.field == "exists" && c.either(m.key).owner() == theDaemonSet &&
		c.keepsNewestRevisions(m)
}

func racesWithTaintEviction(c *scene, m mismatch) bool {
	evicted := slices.ContainsFunc(c.steps, func(step string) bool {
		return strings.HasPrefix(step, "patch Node/"+suffixOf(m.key)+" ") && strings.Contains(step, "NoExecute")
	})
	return c.isPodOf(theDaemonSet, m) && m.field == "DisruptionTarget" && evicted && c.shepherd[m.key].deleting() &&
		m.kubernetes+m.shepherd == "True/DeletionByTaintManager"
}

func progressesForAnotherReason(_ *scene, m mismatch) bool {
	reasons := []string{"True/ReplicaSetUpdated", "True/FoundNewReplicaSet", "True/NewReplicaSetCreated"}
	return m.is(theDeployment, "Progressing") &&
		slices.Contains(reasons, m.kubernetes) && slices.Contains(reasons, m.shepherd)
}

func updatesFailureWhilePaused(c *scene, m mismatch) bool {
	failing := c.shepherd.where("ReplicaSet", ownedBy(theDeployment), having("ReplicaFailure", "True/FailedCreate"))
	return m.is(theDeployment, "ReplicaFailure") && c.specs[theDeployment]["paused"] == true &&
		(m.shepherd != "") == (len(failing) > 0)
}

// recreatesAtOnce accepts a new ReplicaSet of the full size once no old pod runs. Kubernetes notices the end of
// the old pods only if no pod at all remains.
func recreatesAtOnce(c *scene, m mismatch) bool {
	set := c.newReplicaSet()
	isOld := func(pod fields) bool { return pod.owner() != set && c.shepherd[pod.owner()].owner() == theDeployment }
	if c.specs[theDeployment].text("strategy.type") != "Recreate" || c.shepherd.countPods(isOld, fields.unfinished) > 0 {
		return false
	}
	size := amount(c.shepherd[theDeployment]["spec.replicas"])
	lags := c.kubernetes[set] == nil || amount(c.kubernetes[set]["spec.replicas"]) < size
	full := c.shepherd[set] != nil && amount(c.shepherd[set]["spec.replicas"]) == size
	if !lags || !full || c.kubernetes.countPods() == 0 {
		return false
	}
	return m.is(set, "exists", "spec.replicas") ||
		c.isPodOf(set, m) && c.shepherd.countPods(ownedBy(set), fields.active) <= size
}

func keepsPodsOfScaledReplicaSet(c *scene, m mismatch) bool {
	ofDeployment := c.shepherd[c.either(m.key).owner()].owner() == theDeployment
	return m.kind() == "Pod" && c.lastStepIs("scale ReplicaSet/") && ofDeployment && c.untouched(m.key)
}

func keepsReplicaSetOfStoppingPods(c *scene, m mismatch) bool {
	return m.kind() == "ReplicaSet" && m.onlyInShepherd() && c.shepherd[m.key]["spec.replicas"] == "" &&
		c.specs[theDeployment]["revisionHistoryLimit"] != nil && c.shepherd.countPods(ownedBy(m.key), fields.deleting) > 0
}
