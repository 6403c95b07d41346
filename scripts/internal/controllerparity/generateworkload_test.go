package controllerparity

import (
	"fmt"
	"strings"
)

// These are the mutable fields of each kind. A null removes a field in a patch, and omits it in a new object.
var (
	replicasField = "replicas: <0|1|2|3|4|null>"
	minReadyField = "minReadySeconds: <0|3600|3600|null>"
	historyField  = "revisionHistoryLimit: <0|1|null>"

	mutableFields = map[string][]string{
		"Deployment": {minReadyField, historyField,
			"strategy: <{type: Recreate, rollingUpdate: null}|" + rollingDeployment + "|" + rollingDeployment + ">"},
		"ReplicaSet": {minReadyField},
		"StatefulSet": {minReadyField, historyField, "ordinals: <{start: <0|1|2>}|null>",
			"updateStrategy: <{type: OnDelete, rollingUpdate: null}|" + rollingStatefulSet + "|" + rollingStatefulSet + ">",
			"persistentVolumeClaimRetentionPolicy: {whenDeleted: <Delete|Retain>, whenScaled: <Delete|Retain>}"},
		"DaemonSet": {minReadyField, historyField,
			"updateStrategy: <{type: OnDelete, rollingUpdate: null}|" + rollingDaemonSet + "|" + rollingDaemonSet + ">"},
		"Job": {"parallelism: <0|1|2|2|3>", "suspend: <true|false|null>", "backoffLimit: <0|1|2|null>",
			"ttlSecondsAfterFinished: <0|31536000|null>"},
		"CronJob": {"concurrencyPolicy: <Allow|Forbid|Replace|Replace|null>", "suspend: <true|false|null>",
			"successfulJobsHistoryLimit: <0|1|null>", "failedJobsHistoryLimit: <0|1|null>",
			"startingDeadlineSeconds: <0|60|31536000|31536000|null>"},
	}
)

const (
	rollingDeployment = "{type: RollingUpdate, rollingUpdate: <{maxSurge: 0, maxUnavailable: <1|2|10%|100%>}|" +
		"{maxSurge: <1|2|50%|100%|null>, maxUnavailable: <0|0|1|50%|null>}>}"
	rollingStatefulSet = "{type: RollingUpdate, rollingUpdate: {partition: <0|0|1|2|5|null>, maxUnavailable: <null|null|1|2>}}"
	rollingDaemonSet   = "{type: RollingUpdate, rollingUpdate: <{maxSurge: <1|2|50%>, maxUnavailable: 0}|" +
		"{maxSurge: <0|null>, maxUnavailable: <1|2|50%|null>}>}"
)

func (g *generator) isBatch() bool { return g.workload == "Job" || g.workload == "CronJob" }

// newTemplate returns a template that the sequence has not used, whose pods get one of the states.
func (g *generator) newTemplate(states string) string {
	words := []string{fmt.Sprint(g.fill(states), len(g.templates)+1)}
	if g.workload != "DaemonSet" {
		words = append(words, g.fill("<a|a|a|b>"))
	} else if g.chance(15) {
		words = append(words, "a")
	}
	if g.isBatch() || g.workload == "Pod" {
		words = append(words, g.fill("<Never|Never|OnFailure>"))
	}
	for _, option := range []struct {
		word    string
		percent int
	}{{"sidecar", 25}, {"hostport", 6}, {"tolerant", 10}, {"<huge|besteffort|zero>", 10}} {
		if g.chance(option.percent) {
			words = append(words, g.fill(option.word))
		}
	}
	// A host port or a claim stays through all versions of a workload.
	for _, word := range []string{"hostport", "claim"} {
		if len(g.templates) > 0 && strings.Contains(g.templates[0], word) {
			words = append(words, word)
		}
	}
	g.templates = append(g.templates, strings.Join(words, " "))
	return strings.Join(words, " ")
}

// firstTemplate also creates the claim that the template may use.
func (g *generator) firstTemplate(states string) string {
	g.newTemplate(states)
	if g.workload == "DaemonSet" && g.chance(30) {
		g.templates[0] += " hostport"
	}
	if g.workload == "Pod" || g.chance(12) {
		g.templates[0] += " claim"
		g.claim()
	}
	return g.templates[0]
}

func (g *generator) claim() {
	const volume = "create PersistentVolume/static {spec: {storageClassName: $ns}}"
	create := "create PersistentVolumeClaim/shared {spec: {storageClassName: " + provisionedClass + "}}"
	if g.chance(30) {
		create = "create PersistentVolumeClaim/shared {spec: {storageClassName: $ns}}"
		if g.chance(60) {
			g.add(volume)
		}
		g.repairWith(volume)
	}
	if g.chance(85) {
		g.add(create)
	}
	g.repairWith(create)
	g.may(8, "delete PersistentVolumeClaim/shared")
	g.may(2, "delete PersistentVolume/#0")
}

func (g *generator) createWorkload() {
	web := g.workload + "/web"
	var create func() string
	switch g.workload {
	case "Pod":
		create = g.barePods()
	case "Job":
		create = g.job()
	case "CronJob":
		create = g.cronJob()
	default:
		create = g.replicated()
	}
	g.add(create())
	for _, field := range mutableFields[g.workload] {
		g.may(4, "patch "+web+" {spec: {"+field+"}}")
	}
	g.mayDo(6, func() {
		g.add("delete " + web + " <|Orphan|Orphan|Foreground>")
		if g.chance(40) {
			g.disturb()
		}
		if g.chance(80) {
			g.add(create())
		}
	})
}

func (g *generator) barePods() func() string {
	g.firstTemplate("<ok|ok|done|fail|pull>")
	g.may(6, "create Pod/second {metadata: {labels: {app: web}}, spec: {hostname: second, subdomain: web}, template: ok a claim}")
	return func() string { return "create Pod/web {template: " + g.templates[0] + "}" }
}

func (g *generator) replicated() func() string {
	web := g.workload + "/web"
	g.firstTemplate("<ok|ok|ok|ok|ok|unready|fresh>")
	spec := g.some(mutableFields[g.workload]...)
	if g.isScalable() {
		spec += g.fill("<replicas: <0|1|2|2|3|3|3|4>, |replicas: <2|3>, |replicas: 3, |>")
		g.may(6, "scale "+web+" <0|1|2|3|4|5>")
		g.may(3, "patch "+web+" {spec: {"+replicasField+"}}")
	}
	g.mayDo(24, func() { g.setTemplate(g.newTemplate("<ok|ok|ok|unready|crash|pull|fresh>")) })
	g.mayDo(6, func() { // as `kubectl rollout undo`
		earlier := g.templates[max(len(g.templates)-2, 0)]
		g.templates = append(g.templates, earlier)
		g.setTemplate(earlier)
	})
	switch g.workload {
	case "Deployment":
		g.may(6, "patch "+web+" {spec: {paused: true}}", "patch "+web+" {spec: {paused: false}}")
		g.may(4, "overdue "+web)
		g.may(3, "delete ReplicaSet/#<0|1|2> <||Orphan|Foreground>")
		g.may(2, "scale ReplicaSet/#<0|1|2> <0|1|4>")
		g.may(1, "patch ReplicaSet/#<0|1> {metadata: {labels: {app: other}}}")
	case "StatefulSet":
		spec += g.some("podManagementPolicy: Parallel")
		if g.chance(60) {
			spec += "volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: " + provisionedClass +
				", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}], "
			g.may(5, "delete PersistentVolumeClaim/#<0|1|2>")
		}
		fallthrough
	case "DaemonSet":
		g.may(1, "delete ControllerRevision/#<0|1>")
	}
	return func() string {
		return "create " + web + " {spec: {" + spec + "template: " + g.templates[len(g.templates)-1] + "}}"
	}
}

func (g *generator) setTemplate(template string) {
	g.add("patch " + g.workload + "/web {spec: {template: " + template + "}}")
}

const jobStates = "<ok|ok|ok|ok|ok|done|fail|crash|pull>"

func (g *generator) job() func() string {
	template := g.firstTemplate(jobStates)
	spec := g.some(mutableFields["Job"]...)
	never := strings.Contains(template, "Never")
	if g.chance(40) {
		spec += "completionMode: Indexed, completions: <0|1|2|3|3|4>, "
		spec += g.some("successPolicy: {rules: [<{succeededCount: 1}|{succeededIndexes: '0'}>]}")
		if never {
			spec += g.some("backoffLimitPerIndex: <0|1><|, maxFailedIndexes: <0|1>>")
		}
		g.mayDo(4, func() { g.add(fmt.Sprintf("patch Job/web {spec: {completions: %d, parallelism: %[1]d}}", g.IntN(4))) })
	} else {
		spec += g.fill("<|completions: <0|1|2|3|3>, |completions: 2, >")
	}
	if never && g.chance(35) {
		spec += "podFailurePolicy: {rules: [{action: <FailJob|Ignore|Count>, <onExitCodes: {operator: In, values: [42]}|" +
			"onPodConditions: [{type: DisruptionTarget}]>}]}, "
	} else {
		spec += g.some("podReplacementPolicy: <Failed|TerminatingOrFailed>")
	}
	spec = g.fill(spec)
	g.may(25, "report "+anyPod+" <done|done|done|fail|special>")
	g.may(3, "patch Job/web {spec: {activeDeadlineSeconds: <0|1|31536000>}}")
	return func() string { return "create Job/web {spec: {" + spec + "template: " + template + "}}" }
}

func (g *generator) cronJob() func() string {
	jobTemplate := func(template string) string {
		return "jobTemplate: {spec: {backoffLimit: <0|1>, template: " + template + "}}"
	}
	spec := g.fill(g.some(mutableFields["CronJob"]...) + jobTemplate(g.firstTemplate(jobStates)))
	g.may(45, "tick CronJob/web")
	g.may(12, "trigger CronJob/web manual-<1|2>")
	g.may(15, "report "+anyPod+" <done|done|fail>")
	g.may(5, "delete Job/#<0|1|2> <||Orphan|Foreground>")
	g.may(2, "patch Job/#<0|1> {spec: {suspend: true}}")
	g.mayDo(5, func() { g.add("patch CronJob/web {spec: {" + jobTemplate(g.newTemplate(jobStates)) + "}}") })
	return func() string { return "create CronJob/web {spec: {" + spec + "}}" }
}

// repairWorkload gives the workload what it needs to finish.
func (g *generator) repairWorkload() {
	switch g.workload {
	case "Pod":
		g.add("report Pod/web done")
	case "Job":
		g.add("patch Job/web {spec: {suspend: false, parallelism: 2}}", "report "+anyPod+" done")
	case "CronJob":
		g.add("tick CronJob/web")
	default:
		if g.chance(40) {
			g.add("patch " + g.workload + "/web {spec: {" + g.pick(mutableFields[g.workload]...) + "}}")
		}
		if !strings.HasPrefix(g.templates[len(g.templates)-1], "ok") || g.chance(30) {
			g.setTemplate(g.newTemplate("ok"))
		}
	}
}
