package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

const (
	// startGrace is how long a workload may lack pods, or a pod be unready, without an error to show for it.
	startGrace = time.Minute
	// eventLife is how long a controller's warning counts. Controllers renew it every five minutes.
	eventLife = 6 * time.Minute
)

// Two of the reasons why a workload needs no pods.
const (
	completed = "it has completed"
	scheduled = "it waits for its next run"
)

// survey accumulates the evidence. Controllers must be added before pods, and pods before events.
type survey struct {
	now         time.Time
	all         []*tally
	byUID       map[types.UID]*tally    // a Deployment's ReplicaSets lead to the Deployment
	single      map[types.UID]*tally    // pods without a known controller that are not well
	unreachable map[string]bool         // by node
	returned    map[string]time.Time    // by node
	warnings    map[string]warnings     // by the UID of a tally or pod, or by claimKey
	unalive     map[types.UID]time.Time // when the liveness probe of a pod last failed
	accounts    map[types.UID]string    // the service account in the template of a controller
	expiredJobs []*corev1.Event
	names       *names // made at its first use
}

// tally is what is known of one workload.
type tally struct {
	Workload
	uid     types.UID
	created time.Time
	changed time.Time // when it last had a reason to create pods
	pods    int       // that have not ended and are not being deleted
	leaving int       // pods that are being deleted
	symptom *symptom  // of its most telling pod
	denial  string    // why its pods cannot be created, by its condition
	denied  warning   // the latest event that states why, also of a Deployment's ReplicaSets
	failure string    // why a Job has failed, or a rollout has timed out
	idle    string    // why it needs no pods
	proof   string    // why its release was rolled back

	object   *Controller
	symptoms []*symptom
	evicted  []*corev1.Pod // lately
	startup  time.Duration // the longest of its ready pods
	somePod  string        // that has not ended
	failedAt time.Time

	cron *tally // the CronJob of a Job
	runs
	revisions
}

// noObject stands for the controller of a single pod.
var noObject = &Controller{}

// warnings are the latest warning events about one object, by reason.
type warnings map[string]warning

type warning struct {
	message string
	at      time.Time
	cause   wire.Cause
	stated  bool   // the event has the cause as a value
	account string // the missing one, for wire.CauseServiceAccount
}

func warningOf(e *corev1.Event) warning {
	w := warning{message: input.Clip(e.Message, maxDetail), cause: wire.Cause(e.Annotations[wire.AnnotationCause]), stated: true}
	if w.cause == "" {
		w = unstated(e.Reason, e.Message)
	}
	w.at = later(e.LastTimestamp.Time, e.EventTime.Time)
	return w
}

func newTally(kind string, m *metadata) *tally {
	return &tally{
		Workload: Workload{Kind: kind, Resource: ResourceOf(kind), Namespace: m.Namespace, Name: m.Name},
		uid:      m.UID, created: m.CreationTimestamp, changed: m.CreationTimestamp, object: noObject,
	}
}

// owner returns the workload that controls an object, or nil. A reference into another namespace counts for nothing.
func (s *survey) owner(namespace string, references []metav1.OwnerReference) *tally {
	if t := s.byUID[ownerOf(references)]; t != nil && t.Namespace == namespace {
		return t
	}
	return nil
}

func (s *survey) addController(c *Controller) {
	if account := c.Spec.Template.Spec.ServiceAccountName; account != "" {
		s.accounts[c.Metadata.UID] = account
	}
	owner := s.owner(c.Metadata.Namespace, c.Metadata.OwnerReferences)
	if owner != nil && owner.Kind == "Deployment" {
		s.byUID[c.Metadata.UID] = owner
		owner.addReplicaSet(c)
		return
	}
	t := newTally(c.Kind, &c.Metadata)
	t.object = c
	s.byUID[t.uid], s.all = t, append(s.all, t)
	switch t.Desired = c.Spec.Replicas; c.Kind {
	case "Job":
		t.Desired = 1 // one running pod is progress; judgeRun adds the others
	case "CronJob":
		t.idle = scheduled
	case "DaemonSet":
		if t.Desired = c.Status.DesiredNumberScheduled; t.Desired == 0 {
			t.idle = "it matches no node"
		}
	default:
		if t.Desired == 0 {
			t.idle = "it is scaled to zero"
		}
	}
	if c.Spec.Suspend {
		t.idle = "it is suspended"
	}
	t.readConditions(c.Status.Conditions)
	if !c.Metadata.DeletionTimestamp.IsZero() {
		t.idle = "it is being deleted"
	}
	if owner != nil && owner.Kind == "CronJob" {
		t.cron = owner
		owner.runs.add(t)
	}
}

func (t *tally) readConditions(conditions []condition) {
	for _, c := range conditions {
		switch c.Type + "=" + c.Status {
		case "ReplicaFailure=True":
			t.denial = input.Clip(c.Message, maxDetail)
		case "Progressing=False", "Failed=True":
			t.failure = input.Clip(cmp.Or(c.Message, c.Reason, "no reason was recorded"), maxDetail)
			t.failedAt = later(t.created, c.LastTransitionTime)
		case trial.ConditionStalled + "=True":
			t.proof = input.Clip(c.Message, maxDetail)
		case "Available=False":
			t.neverAvailable = c.LastTransitionTime.Sub(t.created).Abs() <= statusDelay
		case "Complete=True":
			t.idle = completed
		}
		if c.Type == "Progressing" {
			t.rolling = c.Reason != "NewReplicaSetAvailable"
			t.rolledOut = c.LastUpdateTime
		}
		t.changed = later(t.changed, c.LastUpdateTime)
	}
}

func (s *survey) addPod(p *corev1.Pod) {
	t, found := s.owner(p.Namespace, p.OwnerReferences), s.symptomOf(p)
	if t == nil {
		if found == nil || p.DeletionTimestamp != nil || found.endedByHand(p) {
			return
		}
		t = newTally("Pod", &metadata{Name: p.Name, Namespace: p.Namespace, UID: p.UID, CreationTimestamp: p.CreationTimestamp.Time})
		s.single[p.UID] = t
		t.Desired, s.all = 1, append(s.all, t)
		if p.Status.Phase == corev1.PodFailed {
			t.failure = found.detail
		}
	}
	t.changed = later(t.changed, lastChange(p))
	s.countEviction(t, p)
	if p.DeletionTimestamp != nil {
		t.leaving++
	}
	if wire.PodActive(p) {
		t.somePod = p.Name
		if t.pods++; found == nil || found.ready {
			t.Ready++
		}
	}
	switch {
	case found == nil:
		t.startup = max(t.startup, startupTime(p))
	case found.ended && t.Kind != "Job" && t.Kind != "Pod" && s.now.Sub(lastChange(p)) > startGrace: // long since replaced
	default:
		t.symptoms = append(t.symptoms, found)
	}
}

// chooseSymptom needs all pods, because the ready ones show how long a start takes.
func (s *survey) chooseSymptom(t *tally) {
	for _, y := range t.symptoms {
		y.outdated = t.current.uid != "" && y.owner != t.current.uid
		if !y.since.IsZero() {
			y.overdue = s.now.Sub(y.since) > t.startLimit(y)
		}
		if t.symptom == nil || y.outranks(t.symptom) {
			t.symptom = y
		}
	}
}

// wantEvents chooses the objects whose warnings may explain a problem.
func (s *survey) wantEvents() {
	for _, t := range s.all {
		if t.Kind == "CronJob" || t.idle == "" && t.pods < t.Desired {
			s.warnings[string(t.uid)] = warnings{}
		}
		if t.symptom != nil {
			for _, key := range append(t.symptom.claims, string(t.symptom.uid)) {
				s.warnings[key] = warnings{}
			}
		}
	}
}

func claimKey(namespace, name string) string { return namespace + "/" + name }

func (s *survey) addEvent(e *corev1.Event) {
	if e.Reason == postmortem.ReasonFailedJobExpired && e.InvolvedObject.Kind == "Job" {
		s.expiredJobs = append(s.expiredJobs, e)
	}
	key := string(e.InvolvedObject.UID)
	if e.InvolvedObject.Kind == "PersistentVolumeClaim" {
		key = claimKey(e.InvolvedObject.Namespace, e.InvolvedObject.Name)
	}
	known := s.warnings[key]
	t := s.byUID[e.InvolvedObject.UID]
	explainsDenial := e.Reason == failedCreate && t != nil && t.denial != ""
	if !explainsDenial && (known == nil || !slices.Contains(tellingReasons, e.Reason)) {
		return
	}
	w := warningOf(e)
	if w.stated {
		w.account = s.accounts[e.InvolvedObject.UID]
	}
	if explainsDenial && w.stated && !w.at.Before(t.denied.at) {
		t.denied = w
	}
	if known != nil && !w.at.Before(known[e.Reason].at) {
		known[e.Reason] = w
	}
}

// latest returns the newest warning about an object that has one of the reasons.
func (s *survey) latest(key string, reasons ...string) (reason string, w warning) {
	for _, r := range reasons {
		if candidate, ok := s.warnings[key][r]; ok && (reason == "" || candidate.at.After(w.at)) {
			reason, w = r, candidate
		}
	}
	return reason, w
}

func (s *survey) judge() []Workload {
	for _, t := range slices.Backward(s.all) { // Jobs before their CronJobs
		switch {
		case t.Kind == "CronJob":
			s.judgeCronJob(t)
		case t.idle != "":
			t.Health, t.Summary, t.Ready, t.Desired = Idle, t.idle, 0, 0
		case t.Kind == "Job" || t.Kind == "Pod":
			s.judgeRun(t)
		default:
			s.judgeReplicas(t)
		}
	}
	s.judgeExpiredJobs(s.expiredJobs)
	workloads := []Workload{}
	for _, t := range s.all {
		if t.cron == nil && (t.Kind != "Pod" || t.Cause != nil) {
			workloads = append(workloads, t.Workload)
		}
	}
	SortWorstFirst(workloads)
	return workloads
}

// SortWorstFirst gives workloads the order of a report.
func SortWorstFirst(workloads []Workload) {
	order := []Health{Down, Degraded, Failed, Starting, Healthy, Idle}
	slices.SortFunc(workloads, func(a, b Workload) int {
		return cmp.Or(slices.Index(order, a.Health)-slices.Index(order, b.Health),
			cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	})
}

// judgeReplicas judges a workload that keeps a number of pods ready.
func (s *survey) judgeReplicas(t *tally) {
	t.Cause, t.Missing = s.causeOf(t), max(t.Desired-t.pods, 0)
	if t.Cause != nil {
		t.Cause.Evidence.Rolling = t.rolling
		t.Cause.Evidence.Undo = s.wayBack(t)
	}
	t.Summary = fmt.Sprintf("%d of %d pods are ready", t.Ready, t.Desired)
	if t.Desired == 1 && t.Ready == 0 {
		t.Summary = "its pod is not ready"
	} else if t.Desired == 1 {
		t.Summary = "its pod is ready"
	}
	switch {
	case t.Cause == nil && t.Ready >= t.Desired:
		t.Health = Healthy
	case t.Cause == nil:
		t.Health = Starting
	case t.Ready == 0:
		t.Health = Down
	default:
		t.Health = Degraded
		explained := t.Cause.Reason == evictedRepeatedly || t.Cause.Reason == rolledBack
		if t.Ready >= t.Desired && t.Kind == "Deployment" && !explained && (t.symptom == nil || !t.symptom.ready) {
			t.Summary += ", but its rollout is stuck"
		}
	}
}

// judgeRun judges a Job or a single pod.
func (s *survey) judgeRun(t *tally) {
	t.Desired = max(t.Desired, t.pods)
	if t.failure != "" {
		t.Health, t.Summary, t.Cause = Failed, "it has failed", s.causeOfFailure(t)
		if t.cron == nil {
			t.Cause.Remedy += ". Then remove it with `" + command("delete "+strings.ToLower(t.Kind), t.Namespace, t.Name) + "`"
		}
		return
	}
	s.judgeReplicas(t)
	if t.Cause != nil && t.symptom != nil && t.symptom.ended {
		t.Health, t.Summary = Degraded, "it retries after a failed pod"
	}
}

// causeOf returns nil if nothing is wrong yet.
func (s *survey) causeOf(t *tally) *Cause {
	var ofPod *Cause
	if t.symptom != nil {
		ofPod = s.explain(t, t.symptom)
	}
	if ofPod != nil && t.symptom.stage == onLostNode && t.Ready >= t.Desired { // it has been replaced
		ofPod = nil
	}
	if ofPod != nil && t.symptom.stage > ended {
		return ofPod
	}
	if s.now.Sub(t.denied.at) < eventLife {
		return denialCause(t, t.denied)
	}
	if t.denial != "" {
		return denialCause(t, unstated(failedCreate, t.denial))
	}
	if _, denied := s.latest(string(t.uid), failedCreate); s.stillRefuses(t, denied) {
		return denialCause(t, denied)
	}
	switch {
	case ofPod != nil && t.symptom.ended && t.Ready < t.Desired && (t.Ready == 0 || t.Kind != "Job"),
		ofPod != nil && t.symptom.stage == terminating && t.pods < t.Desired:
		return ofPod
	case t.proof != "":
		return t.rollbackCause()
	case t.failure != "":
		return t.stalled("Rollout timed out", t.failure)
	case t.Ready < t.Desired && t.Ready == t.pods && s.now.Sub(t.changed) > startGrace:
		return t.stalled("Pods are missing", "its controller has not created them, and has reported no error")
	}
	return t.repeatedEviction()
}

// stillRefuses reports whether the refusal in an event still holds. An event outlives its problem.
func (s *survey) stillRefuses(t *tally, denied warning) bool {
	switch {
	case s.now.Sub(denied.at) >= eventLife:
		return false
	case !denied.at.Before(t.changed):
		return true
	case t.pods+t.leaving >= t.Desired: // all its pods were admitted
		return false
	}
	return t.Ready == t.pods // otherwise the controller may only wait for a pod
}

func (t *tally) stalled(reason, detail string) *Cause {
	return &Cause{Reason: reason, Detail: detail, Remedy: t.describe(), Evidence: Evidence{Nature: Stalled}}
}

func (s *survey) causeOfFailure(t *tally) *Cause {
	if t.symptom != nil {
		if cause := s.explain(t, t.symptom); cause != nil {
			if t.Kind == "Job" {
				cause.Detail = strings.TrimSuffix(t.failure, ".") + "; " + cause.Detail
			}
			return cause
		}
	}
	return &Cause{Reason: "Job failed", Detail: t.failure, Remedy: readOutput(t.Namespace, "job/"+t.Name)}
}

func (t *tally) describe() string {
	return "read its events with `" + command("describe "+strings.ToLower(t.Kind), t.Namespace, t.Name) + "`"
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
