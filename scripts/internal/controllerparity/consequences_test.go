package controllerparity

import (
	"maps"
	"slices"
	"strings"
)

// isConsequence reports whether a mismatch follows from other objects that differ. Those need an explanation of
// their own, so each chain ends at a listed difference. The existence or the state of a pod is never a consequence.
func (c *scene) isConsequence(m mismatch) bool {
	if inKubernetes, counted := c.recount(c.kubernetes, m); counted {
		inShepherd, _ := c.recount(c.shepherd, m)
		return m.surplus() == inKubernetes-inShepherd
	}
	own := c.shepherd[m.key]
	switch m.kind() {
	case "Pod":
		return c.refersToMissing(m)
	case "Endpoints", "EndpointSlice":
		return (m.field == "endpoints" || m.field == "exists") && c.onlyOtherPodsListed(m.key)
	case "PersistentVolumeClaim":
		return c.anyDiffers(usersOfClaim(m.key))
	case "PersistentVolume":
		return c.claimDiffers(c.kubernetes[m.key]) || c.claimDiffers(own)
	case "ControllerRevision":
		return m.field == "exists" && c.historyFollowsPods(m)
	case "HorizontalPodAutoscaler":
		return m.field != "exists" && c.anyDiffers("Pod/") // it measures other pods
	case "PodDisruptionBudget":
		allows := own["disruptionsAllowed"] != ""
		return m.field == "DisruptionAllowed" && c.anyDiffers("Pod/") && strings.HasPrefix(m.shepherd, "True") == allows
	case "StatefulSet":
		return m.field == "currentRevision" && m.shepherd == own["updateRevision"] && isRolledOut(own) ||
			c.followsAutoscaler(m)
	case "Deployment", "ReplicaSet":
		return c.followsAutoscaler(m) || c.conditionFollowsCounts(m)
	}
	return false
}

// recount computes a number of a status from the objects of one cluster.
func (c *scene) recount(s state, m mismatch) (n int, counted bool) {
	var counts map[string]int
	switch own := s[m.key]; m.kind() {
	case "StatefulSet":
		pods := s.where("Pod", ownedBy(m.key), fields.unfinished)
		counts = c.replicaCounts(pods, own)
		counts["currentReplicas"] = pods.countPods(fields.active, having("revision", own["currentRevision"]))
		counts["updatedReplicas"] = pods.countPods(fields.active, having("revision", own["updateRevision"]))
	case "ReplicaSet":
		counts = c.replicaCounts(s.where("Pod", ownedBy(m.key), fields.active), own)
	case "Deployment":
		counts = c.deploymentCounts(s)
	case "DaemonSet":
		counts = c.daemonCounts(s)
	case "PodDisruptionBudget":
		counts = c.budgetCounts(s)
	case "ResourceQuota":
		counts = map[string]int{
			"used.pods": s.countPods(fields.unfinished), "used.count/pods": s.countPods(),
			"used.requests.cpu":           c.requests(s.where("Pod", fields.unfinished)),
			"used.persistentvolumeclaims": len(s.where("PersistentVolumeClaim")),
		}
	}
	n, counted = counts[m.field]
	return n, counted
}

func (c *scene) replicaCounts(pods state, workload fields) map[string]int {
	available := pods.where("Pod", fields.ready)
	if workload["spec.minReadySeconds"] != "" {
		maps.DeleteFunc(available, c.isFresh)
	}
	return map[string]int{
		"replicas": len(pods), "fullyLabeledReplicas": len(pods),
		"readyReplicas": pods.countPods(fields.ready), "availableReplicas": len(available),
	}
}

func (c *scene) newReplicaSet() string { return "ReplicaSet/web@" + c.image(theDeployment) }

func (c *scene) deploymentCounts(s state) map[string]int {
	counts := map[string]int{"updatedReplicas": amount(s[c.newReplicaSet()]["replicas"])}
	for _, set := range s.where("ReplicaSet", ownedBy(theDeployment)) {
		for _, name := range []string{"replicas", "readyReplicas", "availableReplicas"} {
			counts[name] += amount(set[name])
		}
		counts["unavailableReplicas"] += amount(set["spec.replicas"]) - amount(set["availableReplicas"])
		counts["revision"] = max(counts["revision"], amount(set["revision"]))
	}
	return counts
}

// daemonCounts counts one pod of each node, the older one.
func (c *scene) daemonCounts(s state) map[string]int {
	updated := having("image", c.image(theDaemonSet))
	oldest := map[string]string{} // keys by node
	for key, pod := range s.where("Pod", ownedBy(theDaemonSet)) {
		if other := s[oldest[suffixOf(key)]]; other == nil || pod.deleting() || updated(other) && !other.deleting() {
			oldest[suffixOf(key)] = key
		}
	}
	wanted := state{}
	for node, key := range oldest {
		if c.takesDaemon(node) {
			wanted[key] = s[key]
		}
	}
	available := c.replicaCounts(wanted, s[theDaemonSet])["availableReplicas"]
	return map[string]int{
		"currentNumberScheduled": len(wanted), "updatedNumberScheduled": wanted.countPods(updated),
		"numberMisscheduled": len(oldest) - len(wanted),
		"numberReady":        wanted.countPods(fields.ready), "numberAvailable": available,
		"numberUnavailable": amount(s[theDaemonSet]["desiredNumberScheduled"]) - available,
	}
}

// budgetPods returns those that the budget selects.
func (c *scene) budgetPods(s state) state {
	selector := c.specs[theBudget].child("selector")
	return s.where("Pod", func(pod fields) bool { return selector != nil && (len(selector) == 0 || pod["app"] == "web") })
}

func (c *scene) budgetCounts(s state) map[string]int {
	pods, own, spec := c.budgetPods(s), s[theBudget], c.specs[theBudget]
	expected, desired := len(pods), spec.number("minAvailable")
	if _, absolute := spec["minAvailable"].(float64); !absolute {
		expected = replicasBehind(s, pods)
		desired = partOf(spec.text("minAvailable"), expected)
		if spec["maxUnavailable"] != nil {
			desired = max(expected-partOf(spec.text("maxUnavailable"), expected), 0)
		}
	}
	return map[string]int{
		"expectedPods": expected, "desiredHealthy": desired, "currentHealthy": pods.countPods(fields.active, fields.ready),
		"disruptionsAllowed": max(amount(own["currentHealthy"])-amount(own["desiredHealthy"]), 0) * min(expected, 1),
	}
}

// replicasBehind adds up the replicas of the pods' workloads.
func replicasBehind(s, pods state) (sum int) {
	workloads := map[string]bool{}
	for _, pod := range pods {
		if s[pod.owner()].owner() == theDeployment {
			workloads[theDeployment] = true
		} else {
			workloads[pod.owner()] = true
		}
	}
	for key := range workloads {
		sum += amount(s[key]["spec.replicas"])
	}
	return sum
}

// partOf reads a number, or a percentage that is rounded up.
func partOf(text string, total int) int {
	if percent, ok := strings.CutSuffix(text, "%"); ok {
		return (amount(percent)*total + 99) / 100
	}
	return amount(text)
}

// requests adds up the millicores that pods request by their templates.
func (c *scene) requests(pods state) (sum int) {
	for _, pod := range pods {
		_, rest, _ := strings.Cut(strings.Join(c.steps, "\n"), "template: "+pod["image"])
		options, _, _ := strings.Cut(rest, "}")
		if !strings.Contains(options, "besteffort") && !strings.Contains(options, "zero") {
			sum += 100
		}
		if strings.Contains(options, "sidecar") {
			sum += 100
		}
	}
	return sum
}

// refersToMissing accepts a pod's reference to an owner or a revision that only one cluster has.
func (c *scene) refersToMissing(m mismatch) bool {
	prefix, isReference := map[string]string{"owners": "", "revision": "ControllerRevision/"}[m.field]
	k, s := strings.Trim(m.kubernetes, "[]"), strings.Trim(m.shepherd, "[]")
	return isReference && (k == "gone" && c.kubernetes[prefix+s] == nil || s == "gone" && c.shepherd[prefix+k] == nil)
}

// onlyOtherPodsListed reports whether two lists of endpoints differ, and only in pods that differ.
func (c *scene) onlyOtherPodsListed(key string) bool {
	ofOtherPod := func(line string) bool {
		pod, _, _ := strings.Cut(line, ":")
		return c.anyDiffers(pod)
	}
	k, s := items(c.kubernetes[key]["endpoints"]), items(c.shepherd[key]["endpoints"])
	return !slices.Equal(k, s) && slices.Equal(slices.DeleteFunc(k, ofOtherPod), slices.DeleteFunc(s, ofOtherPod))
}

// usersOfClaim returns the prefix of the keys of a claim's pods.
func usersOfClaim(key string) string {
	_, pod, _ := strings.Cut(key, "/data-")
	return "Pod/" + pod
}

func (c *scene) claimDiffers(volume fields) bool {
	return c.differs("PersistentVolumeClaim/" + volume["claim"])
}

// historyFollowsPods accepts that a history limit removes other revisions where others are in use.
func (c *scene) historyFollowsPods(m mismatch) bool {
	k, s := c.usedRevisions(c.kubernetes), c.usedRevisions(c.shepherd)
	return !maps.Equal(k, s) && c.keepsNewestRevisions(m)
}

// usedRevisions returns the keys of those that a pod or the workload needs.
func (c *scene) usedRevisions(s state) map[string]bool {
	const prefix = "ControllerRevision/"
	used := map[string]bool{prefix + s[theStatefulSet]["currentRevision"]: true}
	for _, workload := range []string{theStatefulSet, theDaemonSet} {
		used[prefix+"web@"+c.image(workload)] = true
		for _, pod := range s.where("Pod", ownedBy(workload)) {
			used[prefix+"web@"+pod["image"]] = true
		}
	}
	return used
}

// keepsNewestRevisions reports whether Shepherd has a revision exactly if it is in use, or within the history limit.
func (c *scene) keepsNewestRevisions(m mismatch) bool {
	revision := c.either(m.key)
	spec, used := c.specs[revision.owner()], c.usedRevisions(c.shepherd)
	newer := 0
	for key, other := range c.shepherd.where("ControllerRevision") {
		if !used[key] && amount(other["revision"]) > amount(revision["revision"]) {
			newer++
		}
	}
	wanted := used[m.key] || newer < spec.number("revisionHistoryLimit")
	return spec["revisionHistoryLimit"] != nil && wanted == m.onlyInShepherd()
}

func isRolledOut(set fields) bool {
	return set["updatedReplicas"] == set["spec.replicas"] && set["readyReplicas"] == set["spec.replicas"]
}

// followsAutoscaler accepts that each cluster's workload has the replicas that its autoscaler wants.
func (c *scene) followsAutoscaler(m mismatch) bool {
	return m.field == "spec.replicas" && m.kubernetes == c.kubernetes[theAutoscaler]["desiredReplicas"] &&
		m.shepherd == c.shepherd[theAutoscaler]["desiredReplicas"]
}

// conditionFollowsCounts accepts a condition if a count differs that it is computed from.
func (c *scene) conditionFollowsCounts(m mismatch) bool {
	inputs := map[string][]string{
		"Available":      {"availableReplicas", "spec.replicas"},
		"Progressing":    {"availableReplicas", "updatedReplicas", "spec.replicas", "revision"},
		"ReplicaFailure": {"replicas", "unavailableReplicas", "spec.replicas"},
	}
	return slices.ContainsFunc(inputs[m.field], func(name string) bool {
		return c.kubernetes[m.key][name] != c.shepherd[m.key][name]
	})
}
