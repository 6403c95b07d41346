package workload

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

const (
	// placementGrace covers the moment in which every new claim is unbound.
	placementGrace = 5 * time.Second
	// A container that is ready still counts as crashing if it has restarted this often, and has run for less than stableAfter.
	crashRestarts = 2
	stableAfter   = time.Minute
	// longRun is a run whose end, as by a reboot, does not make the next run suspect.
	longRun = 10 * time.Minute
	// maxDetail limits the text that is kept of a message, in bytes.
	maxDetail = 1024
)

// The reasons of the events that explain a problem.
const (
	failedCreate     = "FailedCreate"
	failedMount      = "FailedMount"
	failedScheduling = "FailedScheduling"
	failedSandbox    = "FailedCreatePodSandBox"
	probeFailed      = "Unhealthy"
	missedSchedule   = "MissSchedule"
)

var (
	setupReasons   = []string{failedMount, "FailedAttachVolume", failedCreate, failedSandbox}
	claimReasons   = []string{"ProvisioningFailed", "FailedBinding"}
	tellingReasons = slices.Concat(setupReasons, claimReasons, []string{probeFailed, missedSchedule, failedScheduling})
)

// The reasons for which a container waits.
var (
	pullReasons   = []string{"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError"}
	configReasons = []string{"CreateContainerConfigError", "CreateContainerError"}
)

// waitingForVolume is the reason of the condition PodScheduled while a driver provisions the pod's volume.
const waitingForVolume = "WaitingForVolume"

// stage is what a pod's own status shows. A higher one explains more.
type stage int

const (
	terminating stage = iota
	ended
	creating
	onLostNode
	initializing // an init container runs
	probing      // it runs, but is not ready
	unscheduled
	crashing
	misconfigured
	pulling
)

// symptom is what is kept of a pod that is not well.
type symptom struct {
	stage        stage
	pod, node    string
	uid, owner   types.UID
	created      time.Time
	container    string
	detail       string
	claims       []string // by claimKey
	ready        bool     // for now, between crashes
	provisioning bool     // it waits for a driver to provision its volume
	ended        bool
	oom          bool
	wrongCPU     bool
	stopped      bool // its container has exited, and is not restarted
	exitCode     int32
	exited       time.Time
	outdated     bool // it belongs to an earlier revision of its Deployment
	overdue      bool // it has had the time to start

	since       time.Time // when the present step of its start began, if it is on a node
	grace       time.Duration
	setBack     bool  // it was ready before, or its start has failed before
	memoryLimit int64 // of the container that was killed for memory
	// wellUntil is a time until which the pod is known to have worked, or zero.
	wellUntil time.Time
	// lastRun is when one of its containers has last started, of those that have ended.
	lastRun time.Time
}

// evident reports whether the pod itself has a problem, whatever the events say.
func (y *symptom) evident() bool { return y.stage >= crashing || (y.overdue && y.stage > onLostNode) }

func (a *symptom) outranks(b *symptom) bool {
	switch {
	case a.outdated != b.outdated && a.evident() && b.evident():
		return b.outdated
	case a.overdue != b.overdue && max(a.stage, b.stage) <= unscheduled:
		return a.overdue
	case !a.overdue && max(a.stage, b.stage) < unscheduled && (a.stage == creating) != (b.stage == creating):
		return a.stage == creating // its events may show a problem already
	case a.stage != b.stage:
		return a.stage > b.stage
	}
	return a.created.After(b.created) == a.ended // the latest attempt of a Job; otherwise the longest wait
}

// symptomOf returns nil for a pod that is ready and stable, or has succeeded.
func (s *survey) symptomOf(p *corev1.Pod) *symptom {
	m, status := &p.ObjectMeta, &p.Status
	ready, placed := conditionOf(p, corev1.PodReady), conditionOf(p, corev1.PodScheduled)
	serves := wire.PodReady(p) && status.Phase == corev1.PodRunning && m.DeletionTimestamp == nil
	undisturbed := allUndisturbed(status.ContainerStatuses) && allUndisturbed(status.InitContainerStatuses)
	if serves && undisturbed && p.Spec.NodeName != "" && !s.unreachable[p.Spec.NodeName] { // as nearly all pods are
		return nil
	}
	y := &symptom{
		pod: m.Name, node: p.Spec.NodeName, uid: m.UID, owner: ownerOf(m.OwnerReferences),
		created: m.CreationTimestamp.Time, grace: grace(p),
	}
	y.overdue = s.now.Sub(y.created) > y.grace
	switch {
	case status.Phase == corev1.PodSucceeded:
		return nil
	case m.DeletionTimestamp != nil:
		y.stage, y.overdue = terminating, s.unreachable[y.node] || s.now.Sub(m.DeletionTimestamp.Time) > startGrace
	case status.Phase == corev1.PodFailed:
		y.readContainers(status, s.circumstancesOf(y))
		if y.stage, y.ended, y.overdue = ended, true, true; status.Reason != "" || y.detail == "" {
			y.detail = join(status.Reason, status.Message, "the pod has failed")
		}
	case s.unreachable[y.node] || ready.Reason == "NodeNotReady":
		y.stage, y.overdue = onLostNode, true
	case y.node == "":
		y.stage, y.detail = unscheduled, placed.Message
		y.provisioning = placed.Reason == waitingForVolume
		y.overdue = y.overdue || placed.Reason == corev1.PodReasonUnschedulable && s.now.Sub(m.CreationTimestamp.Time) >= placementGrace
	default:
		y.detail = ready.Message
		y.ready = wire.PodReady(p)
		y.readStart(p)
		y.readContainers(status, s.circumstancesOf(y))
		y.readStopped(p, s.now)
		if y.ready && y.stage == probing {
			return nil
		}
	}
	y.detail = input.Clip(y.detail, maxDetail)
	for i := range p.Spec.Containers {
		if c := &p.Spec.Containers[i]; y.oom && c.Name == y.container {
			y.memoryLimit = c.Resources.Limits.Memory().Value()
		}
	}
	for _, claim := range wire.PodClaims(p) {
		y.claims = append(y.claims, claimKey(m.Namespace, claim))
	}
	return y
}

// allUndisturbed reports whether each container is in its first run, or has completed that.
func allUndisturbed(containers []corev1.ContainerStatus) bool {
	for i := range containers {
		c := &containers[i]
		if c.RestartCount > 0 || c.State.Waiting != nil || (c.State.Terminated != nil && c.State.Terminated.ExitCode != 0) {
			return false
		}
	}
	return true
}

func conditionOf(p *corev1.Pod, t corev1.PodConditionType) corev1.PodCondition {
	for _, c := range p.Status.Conditions {
		if c.Type == t {
			return c
		}
	}
	return corev1.PodCondition{}
}

// lastChange is when the pod was created, ended or is to be deleted, whichever is last.
func lastChange(p *corev1.Pod) time.Time {
	last := p.CreationTimestamp.Time
	if p.DeletionTimestamp != nil {
		last = later(last, p.DeletionTimestamp.Time)
	}
	if !wire.PodFinished(p) {
		return last
	}
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if c.State.Terminated != nil {
			last = later(last, c.State.Terminated.FinishedAt.Time)
		}
	}
	return last
}

// grace is startGrace and the time that the pod's probes allow for its start.
func grace(p *corev1.Pod) time.Duration {
	var seconds int64
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		if c.ReadinessProbe != nil {
			seconds = max(seconds, int64(c.ReadinessProbe.InitialDelaySeconds))
		}
		if start := c.StartupProbe; start != nil {
			seconds = max(seconds, int64(start.InitialDelaySeconds)+int64(start.FailureThreshold)*int64(start.PeriodSeconds))
		}
	}
	return startGrace + time.Duration(min(seconds, 24*3600))*time.Second
}

// readContainers raises the stage to that of the worst container.
func (y *symptom) readContainers(status *corev1.PodStatus, around circumstances) {
	for _, c := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		var waiting corev1.ContainerStateWaiting
		if c.State.Waiting != nil {
			waiting = *c.State.Waiting
		}
		exit := lastExit(&c)
		if exit != nil {
			y.lastRun = later(y.lastRun, exit.StartedAt.Time)
		}
		found, detail := terminating, join(waiting.Message, "", waiting.Reason)
		switch {
		case slices.Contains(pullReasons, waiting.Reason):
			found = pulling
		case slices.Contains(configReasons, waiting.Reason):
			found = misconfigured
		case exit != nil && around.crashes(&c):
			found, detail = crashing, describeExit(&c, exit)
		case around.diesRepeatedly(&c):
			found = crashing
			detail = describeExit(&c, exit) + "; that run lasted " + duration.HumanDuration(exit.FinishedAt.Sub(exit.StartedAt.Time))
		}
		if found > y.stage {
			y.stage, y.container, y.detail = found, c.Name, detail
			y.oom = found == crashing && exit.Reason == oomKilled
			y.wrongCPU = found == crashing && exit.Reason == imported.ReasonWrongArchitecture
			if found == crashing {
				y.exitCode, y.exited = exit.ExitCode, exit.FinishedAt.Time
				y.wellUntil = earliestCrash(c.RestartCount, exit)
			}
		}
	}
}

func describeExit(c *corev1.ContainerStatus, exit *corev1.ContainerStateTerminated) string {
	text := fmt.Sprintf("container %s exited with code %d", c.Name, exit.ExitCode)
	if exit.Reason != "" && exit.Reason != "Error" && exit.Reason != "Completed" {
		text += " (" + exit.Reason + ")"
	}
	if c.RestartCount > 1 {
		text += fmt.Sprintf(" after %d restarts", c.RestartCount)
	}
	return join(text, strings.TrimSpace(exit.Message), "")
}

// explain combines a symptom with the warnings about its pod and claims. It returns nil for a normal start.
func (s *survey) explain(t *tally, y *symptom) *Cause {
	namespace := t.Namespace
	setup, failure := s.latest(string(y.uid), setupReasons...)
	if failure.at.Before(y.lastRun) { // the pod has been set up since
		setup, failure = "", warning{}
	}
	cause := func(reason, detail, remedy string) *Cause {
		// The scheduler's reasons come after a colon, and are sentences.
		quotes := y.stage != unscheduled
		evidence := Evidence{Nature: y.nature(failure), Onset: y.onset()}
		return &Cause{Reason: reason, Detail: detail, Remedy: remedy, Pod: y.pod, Quotes: quotes, Evidence: evidence}
	}
	// Drivers and operators write events too, so no part of one is known to be the agent's.
	fromEvent := func(reason, detail, remedy string) *Cause {
		c := cause(reason, detail, remedy)
		c.Evidence.Foreign = true
		return c
	}
	events := "read the pod's events with `" + command("events --for", namespace, "pod/"+y.pod) + "`"
	output := readOutput(namespace, y.pod)
	const configRemedy = "create the ConfigMap, Secret or key that the message names, or correct the pod's settings"
	volumeRemedy := "check the volume, its claim and the StorageClass with `" + command("describe pvc", namespace, "") + "`"
	_, probe := s.latest(string(y.uid), probeFailed)
	killedByProbe := s.now.Sub(probe.at) < crashInterval && y.exited.Sub(probe.at) < eventLife && probe.cause != wire.CauseReadinessProbe
	settled := s.now.Sub(y.created) >= placementGrace

	switch {
	case y.stage == pulling:
		return cause("Image pull fails", y.detail,
			"check the image name and pull secret, or import the image with `sheepctl image import FILE --all-nodes`")
	case y.stage == misconfigured:
		return cause("Configuration error", y.detail, configRemedy)
	case y.wrongCPU:
		return cause("Image is for another CPU", y.detail, "build the image for that CPU too, with `--platform linux/amd64,linux/arm64`, "+
			"or give the pod a nodeSelector for "+corev1.LabelArchStable)
	case y.stopped:
		return cause("Container is not restarted", y.detail, output+"; then replace the pod, or change that policy")
	case y.oom:
		return cause("Out of memory", y.detail, t.memoryRemedy(y))
	case y.stage == crashing && killedByProbe:
		return fromEvent("Container crashes", y.detail+"; "+probe.message, "check the probe, and "+output)
	case y.stage == crashing:
		return cause("Container crashes", y.detail, output)
	case y.stage == ended && y.container != "":
		return cause("Pod failed", y.detail, output)
	case y.stage == ended:
		return cause("Pod failed", y.detail, events)
	case y.stage == onLostNode, y.stage == terminating && s.unreachable[y.node]:
		return cause("Node is down", "its node "+y.node+" is not ready", "bring the node back, or wait until its pods are replaced on other nodes")
	case y.stage == creating && settled && setup == failedSandbox:
		return fromEvent("Pod setup fails", failure.message, "check the node "+y.node+" with `sheepctl doctor`")
	case y.stage == creating && settled && failure.cause == wire.CauseConfiguration:
		return fromEvent("Configuration error", failure.message, configRemedy)
	case y.stage == creating && settled && setup != "":
		return fromEvent("Volume not available", failure.message+s.claimProblem(y), volumeRemedy)
	case !y.overdue:
		return nil
	case y.stage == unscheduled && s.lacksVolume(y):
		return fromEvent("Volume not available", strings.TrimSuffix(y.detail, ".")+s.claimProblem(y), volumeRemedy)
	case y.stage == unscheduled && y.detail != "":
		return cause("Cannot be scheduled", y.detail, "add or uncordon a node, lower the pod's requests, or correct its node selector, affinity, tolerations or scheduling gates")
	case y.stage == unscheduled:
		return cause("Cannot be scheduled", "no scheduler has looked at the pod", "check the pod's schedulerName; "+events)
	case y.stage == terminating:
		return cause("Pod does not terminate", "pod "+y.pod+" is still being deleted, and has no replacement", "check its node "+y.node+" and its finalizers; "+events)
	case y.stage == initializing:
		return cause("Slow start", y.detail+" after "+duration.HumanDuration(s.now.Sub(y.since)), output)
	case y.stage == creating:
		return cause("Slow start", join("the pod has not started after "+s.now.Sub(y.created).Round(time.Second).String(), y.detail, ""), events)
	case probe.message != "":
		return fromEvent("Not ready", probe.message, "check the probe, and "+output)
	}
	return cause("Not ready", join(y.detail, "", "the pod runs, but is not ready"), events)
}

// nature takes the latest warning about the pod's setup, which may be empty.
func (y *symptom) nature(setup warning) Nature {
	switch {
	case y.oom, y.stopped, y.wrongCPU:
		return Evident
	case y.stage == crashing, y.stage == probing, y.stage == initializing, y.stage == ended && y.container != "":
		return Program
	case y.stage == creating && setup == warning{}:
		return Stalled
	case y.stage == pulling, y.stage == creating && setup.cause != wire.CauseConfiguration:
		return Setup
	}
	return Evident
}

// ProbeDelay is how long a pod may have failed before its status shows that.
const ProbeDelay = 30 * time.Second

func (y *symptom) onset() (o Onset) {
	switch y.stage {
	case crashing, ended:
		o.Began = y.exited
	case probing:
		o.Began = later(y.since, y.wellUntil)
	case unscheduled:
		o.Began = y.created
	}
	if worked := y.wellUntil.Add(-ProbeDelay); worked.After(y.created) {
		o.Worked = worked
	}
	return o
}

// lacksVolume reports whether a pod has no node because of its volumes.
func (s *survey) lacksVolume(y *symptom) bool {
	if y.provisioning {
		return true
	}
	if _, w := s.latest(string(y.uid), failedScheduling); w.stated {
		return w.cause == wire.CauseVolume
	}
	return len(y.claims) > 0 && unstated(failedScheduling, y.detail).cause == wire.CauseVolume
}

// readOutput is the remedy for a pod or a Job. Unlike logs, its command still works when the pod is gone, which
// it often is by the time that somebody reads the message.
func readOutput(namespace, of string) string {
	return "read the output with `" + command("postmortem", namespace, of) + "`"
}

// memoryRemedy has a command for the workloads that replace their pods, even crashing ones, when the template changes.
func (t *tally) memoryRemedy(y *symptom) string {
	const less = ", or make the program use less"
	replaces := t.Kind == "Deployment" || t.Kind == "DaemonSet" || (t.Kind == "StatefulSet" && y.ready)
	if y.memoryLimit == 0 || !replaces {
		return "raise the container's memory limit, or its request if it has no limit" + less
	}
	change := fmt.Sprintf("%s/%s -c %s --limits=memory=%dMi", strings.ToLower(t.Kind), t.Name, y.container, 2*max(y.memoryLimit>>20, 1))
	return "raise the container's memory limit with `" + command("set resources", t.Namespace, change) + "`" + less
}

// claimProblem returns the first warning about the pod's claims, as a clause to append.
func (s *survey) claimProblem(y *symptom) string {
	for _, key := range y.claims {
		if reason, w := s.latest(key, claimReasons...); reason != "" {
			return "; claim " + key + ": " + w.message
		}
	}
	return ""
}

// denialPrefix is what the API and the controllers put before the reason of a refusal.
var denialPrefix = regexp.MustCompile(`^(Error creating( job)?: )?(\S+ "[^"]*" is forbidden: )?(Internal error occurred: )?`)

// denialCause explains the warning with which admission refused a pod, claim or Job.
func denialCause(t *tally, w warning) *Cause {
	detail := denialPrefix.ReplaceAllString(w.message, "")
	cause := func(reason, remedy string) *Cause {
		quotes := w.cause == wire.CauseWebhookFailure || w.cause == wire.CauseServiceAccount
		return &Cause{Reason: reason, Detail: detail, Remedy: remedy, Quotes: quotes}
	}
	switch w.cause {
	case wire.CauseServiceAccount:
		return cause("ServiceAccount is missing", "create it with `"+command("create serviceaccount", t.Namespace, w.account)+"`, or correct serviceAccountName")
	case wire.CauseWebhookFailure:
		dead := cause("Webhook fails", "repair the webhook's Service and pods, or remove its configuration")
		dead.Evidence.Nature = DeadWebhook
		return dead
	case wire.CauseWebhookDenial:
		denied := cause("Denied by a webhook", "change the pod template as the webhook demands, or change the webhook's rules")
		denied.Evidence.Foreign = true
		return denied
	case wire.CauseQuota:
		return cause("Quota exceeded", "raise the quota, or lower the requests or replicas; see `"+command("describe quota", t.Namespace, "")+"`")
	case wire.CauseQuotaRequests:
		return cause("Denied by a quota", "give every container the requests and limits that the quota counts")
	case wire.CausePodSecurity:
		return cause("Denied by Pod Security", "change the pod's securityContext, or the namespace's pod-security.kubernetes.io/enforce label")
	}
	return cause("Creation is denied", "correct the template, or the policy that the message names; "+t.describe())
}

func command(verb, namespace, name string) string {
	return strings.TrimSpace("sheepctl "+verb+" "+name) + " -n " + namespace
}

// join returns "first: second", the one that is not empty, or else the fallback.
func join(first, second, fallback string) string {
	switch {
	case first != "" && second != "":
		return first + ": " + second
	case first+second != "":
		return first + second
	}
	return fallback
}
