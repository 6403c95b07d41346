package controllerparity

import (
	"maps"
	"slices"
	"strings"
)

// excuse is a predicate that accepts single mismatches for one of the Differences.
type excuse struct {
	difference string
	accepts    func(*scene, mismatch) bool
	// diverges is set if the clusters have other objects from then on. The comparison ends after that step.
	diverges bool
}

const (
	continues = false
	diverges  = true
)

// excuses has those that continue first, so that a sequence ends only if it must.
var excuses = []excuse{
	{"manual-job", listsManualJobs, continues},
	{"no-metric", holdsWithoutMetric, continues},
	{"metric-writes", skipsSmallMetricChange, continues},
	{"metric-writes", forgetsMetricsOfMissingTarget, continues},
	{"metric-writes", keepsLastAutoscalerCondition, continues},
	{"budget-counts", countsDespiteUnscaledPods, continues},
	{"budget-counts", expectsNoFinishedPods, continues},
	{"removed-selector", dropsFormerSlices, continues},
	{"progress-reason", progressesForAnotherReason, continues},
	{"paused-failure", updatesFailureWhilePaused, continues},
	{"taint-race", racesWithTaintEviction, continues},
	{"namespace", reportsStoppingPods, continues},

	{"namespace", deletesWorkloadsWithPods, diverges},
	{"ties", breaksTieByName, diverges},
	{"stuck-pod", rollsPastStuckPod, diverges},
	{"on-delete", completesOnDeleteRollout, diverges},
	{"claims-with-pod", createsNoClaimWithoutPod, diverges},
	{"deleted-node", keepsOrderAfterNodeDeletion, diverges},
	{"fresh-daemon", waitsForFreshDaemon, diverges},
	{"adopted-daemon", updatesAdoptedDaemon, diverges},
	{"tainted-node", keepsDaemonWithoutSuccessor, diverges},
	{"tainted-node", ignoresMisscheduledDaemon, diverges},
	{"daemon-history", keepsNewestDaemonRevisions, diverges},
	{"no-delay", recreatesAtOnce, diverges},
	{"scaled-replica-set", keepsPodsOfScaledReplicaSet, diverges},
	{"stopping-replica-set", keepsReplicaSetOfStoppingPods, diverges},
	{"manual-job", forbidsRunBesideManualJob, diverges},
	{"owned-pods", measuresOnlyOwnedPods, diverges},
	{"overloaded", keepsOverloadedReplicas, diverges},
	{"stuck-quota", freesQuotaOfStuckPods, diverges},
}

// activeManualJobs returns the sorted names of the CronJob's unfinished Jobs that a step has triggered.
func (c *scene) activeManualJobs() (names []string) {
	for key := range c.shepherd.where("Job", ownedBy(theCronJob), having("Complete", ""), having("Failed", "")) {
		if strings.HasPrefix(key, "Job/manual") {
			names = append(names, strings.TrimPrefix(key, "Job/"))
		}
	}
	slices.Sort(names)
	return names
}

func listsManualJobs(c *scene, m mismatch) bool {
	return m.is(theCronJob, "active") &&
		slices.Equal(items(m.shepherd), append(c.activeManualJobs(), items(m.kubernetes)...))
}

// forbidsRunBesideManualJob accepts the lack of the one Job that Kubernetes has just scheduled.
func forbidsRunBesideManualJob(c *scene, m mismatch) bool {
	if c.specs[theCronJob].text("concurrencyPolicy") != "Forbid" || len(c.activeManualJobs()) == 0 {
		return false
	}
	switch job := "web-" + c.kubernetes[theCronJob]["lastScheduleTime"]; {
	case c.shepherd["Job/"+job] != nil:
		return false
	case m.is(theCronJob, "active"):
		return slices.Equal(items(m.shepherd), c.activeManualJobs())
	case m.is(theCronJob, "lastScheduleTime", "lastSuccessfulTime"):
		return m.shepherd == c.before[theCronJob][m.field]
	default:
		return m.onlyInKubernetes() && (m.key == "Job/"+job || c.kubernetes[m.key].owner() == "Job/"+job)
	}
}

// countsDespiteUnscaledPods requires the true counts where Kubernetes has stopped counting.
func countsDespiteUnscaledPods(c *scene, m mismatch) bool {
	if m.key != theBudget || c.kubernetes[theBudget]["DisruptionAllowed"] != "False/SyncFailed" {
		return false
	}
	counts := c.budgetCounts(c.shepherd)
	if counts["expectedPods"] > 0 {
		unscaled := func(pod fields) bool { return pod.owner() != "" && c.shepherd[pod.owner()]["spec.replicas"] == "" }
		counts["currentHealthy"] -= c.budgetPods(c.shepherd).countPods(fields.active, fields.ready, unscaled)
	}
	switch m.field {
	case "stale":
		return m.shepherd == ""
	case "DisruptionAllowed":
		return counts["expectedPods"] > 0 && strings.HasPrefix(m.shepherd, "True") == (counts["disruptionsAllowed"] > 0)
	}
	want, counted := counts[m.field]
	return counted && amount(m.shepherd) == want
}

func expectsNoFinishedPods(c *scene, m mismatch) bool {
	_, absolute := c.specs[theBudget]["minAvailable"].(float64)
	return absolute && m.is(theBudget, "expectedPods") && c.kubernetes.countPods(fields.finished) > 0 &&
		amount(m.kubernetes) == len(c.budgetPods(c.kubernetes)) &&
		amount(m.shepherd) == c.budgetPods(c.shepherd).countPods(fields.unfinished)
}

// dropsFormerSlices requires that the slices of a Service without a selector have the addresses of its Endpoints.
func dropsFormerSlices(c *scene, m mismatch) bool {
	removesSelector := func(step string) bool { return step == "patch Service/web {spec: {selector: null}}" }
	if m.key != "EndpointSlice/web" || c.specs["Service/web"]["selector"] != nil ||
		!slices.ContainsFunc(c.steps, removesSelector) {
		return false
	}
	mirrored := strings.NewReplacer("+serving", "", "serving", "").Replace(c.shepherd[m.key]["endpoints"])
	return mirrored == c.shepherd["Endpoints/web"]["endpoints"]
}

func (c *scene) namespaceAwaitsPods() bool {
	return c.shepherd[theNamespace].deleting() && c.shepherd.countPods(fields.deleting) > 0
}

func reportsStoppingPods(c *scene, m mismatch) bool {
	finalizers := "False/ContentHasNoFinalizers"
	if c.shepherd.countPods(having("finalizers", "")) < c.shepherd.countPods() {
		finalizers = "True/SomeFinalizersRemain"
	}
	want, known := map[string]string{
		"NamespaceContentRemaining":       "True/SomeResourcesRemain",
		"NamespaceDeletionContentFailure": "False/ContentDeleted",
		"NamespaceFinalizersRemaining":    finalizers,
	}[m.field]
	return m.key == theNamespace && c.namespaceAwaitsPods() && known && m.shepherd == want
}

func deletesWorkloadsWithPods(c *scene, m mismatch) bool {
	if !c.namespaceAwaitsPods() {
		return false
	}
	if m.kind() == "Pod" {
		return m.field == "finalizers" && m.shepherd == "" && c.shepherd[m.key].owner() == "gone" // that of its Job
	}
	group, _, _ := strings.Cut(kinds[m.kind()].api, "/")
	return m.onlyInKubernetes() && slices.Contains([]string{"apps", "batch", "autoscaling"}, group)
}

// breaksTieByName accepts the same pods on other nodes or with other indexes, where Kubernetes has no order.
func breaksTieByName(c *scene, m mismatch) bool {
	owner := c.either(m.key).owner()
	unordered := owner == theDaemonSet || c.specs[owner].text("completionMode") == "Indexed" ||
		c.specs[owner].text("podManagementPolicy") == "Parallel" && c.podsCompete(owner)
	if m.kind() != "Pod" || !unordered {
		return false
	}
	anonymous := func(s state) (pods []string) {
		for _, pod := range s.where("Pod") {
			if pod = maps.Clone(pod); owner == theDaemonSet {
				delete(pod, "node")
			}
			pods = append(pods, pod.String())
		}
		return slices.Sorted(slices.Values(pods))
	}
	return slices.Equal(anonymous(c.kubernetes), anonymous(c.shepherd))
}

// podsCompete reports whether a quota or a host port may admit only some pods of a workload.
func (c *scene) podsCompete(workload string) bool {
	return c.shepherd[theQuota] != nil || strings.Contains(c.specs[workload].text("template"), "hostport")
}

// freesQuotaOfStuckPods accepts a usage that lacks stopping pods.
func freesQuotaOfStuckPods(c *scene, m mismatch) bool {
	stopping := c.shepherd.countPods(fields.deleting, fields.unfinished)
	if stopping == 0 || c.shepherd[theQuota] == nil {
		return false
	}
	active := c.shepherd.where("Pod", fields.active)
	switch {
	case m.is(theQuota, "used.pods"):
		return amount(m.shepherd) >= len(active) && amount(m.shepherd) < len(active)+stopping
	case m.is(theQuota, "used.requests.cpu"):
		return amount(m.shepherd) >= c.requests(active) && m.surplus() > 0
	}
	return false
}
