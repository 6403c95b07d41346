package drill

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

// killCommand is the report's name for the fault of Command.
const killCommand = "kill-command"

// scope keeps a reader from taking the verdict for more than it is.
const scope = "the drill's own writes to the API, and not the applications' data"

// Report is the evidence of a drill and its verdict. Of several rounds, it describes the worst.
type Report struct {
	Run            string    `json:"run"`
	Passed         bool      `json:"passed"`
	Stopped        bool      `json:"stopped,omitempty"` // by the operator, before anything had failed
	Failures       []Failure `json:"failures,omitempty"`
	Checked        string    `json:"checked,omitempty"` // what the verdict covers
	FaultTime      time.Time `json:"faultTime"`
	FaultMissed    bool      `json:"faultMissed,omitempty"` // nothing shows that the fault hit its victim
	Before         Leader    `json:"leaderBefore"`
	After          Leader    `json:"leaderAfter"`
	Acknowledged   int       `json:"acknowledged"`
	Unacknowledged int       `json:"unacknowledged"`
	// FailedWrites has the Unacknowledged by server.
	FailedWrites []FailedWrites `json:"failedWrites,omitempty"`
	GapMillis    int64          `json:"gapMillis"`
	Outage       string         `json:"outage,omitempty"` // why writes had not resumed at the end
	Servers      []ReadBack     `json:"servers,omitempty"`
	Pods         Pods           `json:"pods"`

	Fault         FaultReport `json:"fault"`
	ReadGapMillis int64       `json:"readGapMillis"`
	MaxGapMillis  float64     `json:"maxGapMillis,omitempty"`
	History       History     `json:"history"`
	Watches       []Watch     `json:"watches,omitempty"`
	NewPod        NewPod      `json:"newPod,omitzero"`
	Probes        []*Probe    `json:"probes,omitempty"`
	HealedMillis  *int64      `json:"healedMillis,omitempty"` // from the fault's start
	Unhealed      string      `json:"unhealed,omitempty"`
	Versions      []Version   `json:"versions"`
	Timeline      Timeline    `json:"timeline"`
	Round         int         `json:"round"`
	Rounds        []*Report   `json:"rounds,omitempty"` // if more than one was asked for

	MaxProbeGapMillis float64 `json:"maxProbeGapMillis,omitempty"`
	// UnplannedElections are those that the fault does not explain. They do not fail the drill.
	UnplannedElections []Election `json:"unplannedElections,omitempty"`

	// Targets are the published sites and the kubeconfig's address.
	Targets      []*Target `json:"targets,omitempty"`
	maxTargetGap time.Duration
	// Machines is set if each one was to be lost in turn. Rounds then has their evidence.
	Machines []Machine `json:"machines,omitempty"`

	// Findings are the cluster's problems after the drill. They do not fail it.
	Findings []findings.Finding `json:"findings,omitempty"`
	// FindingsError is why they are not known.
	FindingsError string `json:"findingsError,omitempty"`
	// Disks is set after a slow failover.
	Disks *Disks `json:"disks,omitempty"`

	// Only for the faults unplug and freeze.
	NodeVerdicts []NodeVerdict `json:"nodeVerdicts,omitempty"`
	Replicas     []Replicas    `json:"replicas,omitempty"`
}

// Refused is the report of a drill that did not start.
func Refused(fault string, cause error) *Report { return Unfinished(fault, refusal(cause)) }

// Unfinished is the report of a drill for which Run has none. It has no evidence, and has not passed.
func Unfinished(fault string, cause error) *Report {
	failure := Failure{"incomplete", cause.Error()}
	if errors.Is(cause, errRefused) {
		failure.Verdict = "refused"
	}
	now := time.Now()
	return &Report{Fault: FaultReport{Name: fault}, Failures: []Failure{failure}, Timeline: Timeline{Start: now, End: now}}
}

// FaultReport is what was done, and to whom.
type FaultReport struct {
	Name           string `json:"name"`
	Description    string `json:"description"`
	Injected       bool   `json:"injected"`
	Victim         string `json:"victim"`
	Peer           string `json:"peer,omitempty"` // the other end of a cut link
	DurationMillis int64  `json:"durationMillis,omitempty"`
	// Node and Server are those on an unplugged or frozen machine.
	Node   string `json:"node,omitempty"`
	Server string `json:"server,omitempty"`
}

// Nature says whether the fault was real.
func (f FaultReport) Nature() string {
	if f.Injected {
		return "injected inside the process"
	}
	return "real"
}

// FailedWrites are those that one server has refused, or has not responded to.
type FailedWrites struct {
	Server string `json:"server"`
	Count  int    `json:"count"`
	Error  string `json:"error"` // the last
}

// Version is the build of a program that took part.
type Version struct {
	Name    string `json:"name"`
	Version string `json:"version"`
}

// Failure is one reason why the drill failed.
type Failure struct {
	Verdict string `json:"verdict"`
	Message string `json:"message"`
}

// Leader is who led in which term. Name is empty if nobody did.
type Leader struct {
	Name string `json:"name"`
	Term uint64 `json:"term"`
}

// ReadBack is what one server held after the fault.
type ReadBack struct {
	Name    string   `json:"name"`
	Down    bool     `json:"down,omitempty"` // the victim, which was not read
	Error   string   `json:"error,omitempty"`
	Lost    []string `json:"lost,omitempty"`
	Doubled []string `json:"doubled,omitempty"`
}

// Pods is what happened to the pods. Unrelated ones do not fail the drill.
type Pods struct {
	Checked   int    `json:"checked"`
	Error     string `json:"error,omitempty"`
	Restarted []Pod  `json:"restarted,omitempty"`
	Unrelated []Pod  `json:"unrelated,omitempty"`
}

// Pod is a NAMESPACE/NAME with what happened to it.
type Pod struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// judge derives the verdict from the evidence.
func (r *Report) judge() {
	r.Checked = scope
	failIf := func(failed bool, verdict, format string, args ...any) {
		if failed {
			r.Failures = append(r.Failures, Failure{verdict, fmt.Sprintf(format, args...)})
		}
	}
	if r.Fault.Name == killCommand {
		failIf(r.After.Name == r.Before.Name, "no-failover", "no failover happened: %s still leads; check that the kill command ends the leader within --after", r.Before.Name)
		failIf(r.FaultMissed && r.After.Name != r.Before.Name, "no-failover", "no failover happened: leadership moved, but %s never stopped serving; check the kill command", r.Before.Name)
	} else {
		needed := r.hitsLeader() && r.Fault.Name != wire.FaultCutLink
		failIf(needed && !r.failedOver(), "no-failover", "no failover happened: %s still leads; a fault must outlast the servers' timeouts (--fault-duration)", r.Before.Name)
		failIf(r.FaultMissed, "no-fault", "nothing shows that the fault hit %s: see its log", r.Fault.Victim)
	}
	failIf(r.Outage != "", "outage", "writes did not resume: %s", r.Outage)
	read := false
	for _, s := range r.Servers {
		read = read || !s.Down
		failIf(len(s.Lost) > 0, "lost", "%s lost %d acknowledged writes", s.Name, len(s.Lost))
		failIf(len(s.Doubled) > 0, "doubled", "%s has %d doubled writes", s.Name, len(s.Doubled))
		failIf(s.Error != "", "unverified", "%s could not be read back", s.Name)
	}
	failIf(!read, "unverified", "no server was read back")
	failIf(r.Pods.Error != "", "unverified", "the pods could not be checked")
	failIf(len(r.Pods.Restarted) > 0, "restarted", "%d pods restarted or stopped", len(r.Pods.Restarted))
	failIf(r.History.Result == historyIllegal, "not-linearizable", "the history is not linearizable: a read returned a stale or impossible value")
	failIf(r.History.Result != historyIllegal && r.History.Result != historyOK, "unverified", "linearizability is unknown: the check timed out, or no read or no write succeeded")
	for _, w := range r.Watches {
		failIf(w.Missed+w.Disordered > 0, "watch", "the watch from %s missed %d events, and got %d twice or out of order", w.Server, w.Missed, w.Disordered)
	}
	for _, p := range r.Probes {
		when := ""
		if losesMachine(r.Fault.Name) {
			when = fmt.Sprintf(" outside the %g ms after the %s (--max-probe-gap)", r.MaxProbeGapMillis, r.Fault.Name)
		}
		failIf(p.Failed > p.Excused, "probe", "%d of %d requests to %s failed%s: %s", p.Failed-p.Excused, p.Requests, p.URL, when, p.Error)
		stall := max(p.GapMillis, p.SlowestMillis)
		failIf(r.MaxProbeGapMillis > 0 && float64(stall) > r.MaxProbeGapMillis, "probe-gap",
			"%s did not respond for %d ms; the limit is %g ms (--max-probe-gap)", p.URL, stall, r.MaxProbeGapMillis)
	}
	for _, t := range r.Targets {
		failIf(t.Down, t.Kind+"-down", "%v", t.failure(r.Fault))
		failIf(!t.Down && r.maxTargetGap > 0 && t.LostMillis > r.maxTargetGap.Milliseconds(), "probe-gap",
			"%s did not respond for %d ms; the limit is %v (--max-probe-gap)", t.URL, t.LostMillis, r.maxTargetGap)
	}
	unverified := r.unverifiedSites()
	failIf(unverified != "", "unverified", "%s", unverified)
	failIf(r.NewPod.Error != "", "no-pod", "%s", r.NewPod.Error)
	failIf(r.Unhealed != "", "not-healed", "the cluster was not healthy again within --heal-timeout: %s", r.Unhealed)
	failIf(r.MaxGapMillis > 0 && float64(max(r.GapMillis, r.ReadGapMillis)) > r.MaxGapMillis, "gap",
		"writes paused for %d ms and reads for %d ms; --max-gap allows %g ms", r.GapMillis, r.ReadGapMillis, r.MaxGapMillis)
	r.Passed = len(r.Failures) == 0
}

// lastFailedMillis is nil unless a probe failed after an unplug.
func (r *Report) lastFailedMillis() (last *int64) {
	for _, p := range r.Probes {
		if p.LastFailedMillis != nil && (last == nil || *p.LastFailedMillis > *last) {
			last = p.LastFailedMillis
		}
	}
	return last
}

// restoredMillis is when the victim's workloads all had their replicas again; nil if that is not known.
func (r *Report) restoredMillis() (last *int64) {
	for _, w := range r.Replicas {
		if w.RestoredMillis == nil {
			return nil
		}
		if last == nil || *w.RestoredMillis > *last {
			last = w.RestoredMillis
		}
	}
	return last
}

// failedOver also holds if the victim leads again after its healing.
func (r *Report) failedOver() bool {
	return r.After.Name != r.Before.Name || slices.ContainsFunc(r.Timeline.Events, func(e Event) bool {
		return e.Kind == wire.EventElected && e.Term > r.Before.Term && e.Subject != r.Before.Name
	})
}

// Err is nil if the drill passed.
func (r *Report) Err() error {
	if r.Passed {
		return nil
	}
	var messages []string
	for _, f := range r.Failures {
		messages = append(messages, f.Message)
	}
	if r.Stopped {
		return fmt.Errorf("the drill was stopped: %s", strings.Join(messages, "; "))
	}
	return fmt.Errorf("the drill failed: %s", strings.Join(messages, "; "))
}

// ErrForOutside is Err for a notification. It names only the verdicts, because their messages may quote containers.
func (r *Report) ErrForOutside() error {
	if r.Passed {
		return nil
	}
	var verdicts []string
	for _, f := range r.Failures {
		if !slices.Contains(verdicts, f.Verdict) {
			verdicts = append(verdicts, f.Verdict)
		}
	}
	return fmt.Errorf("the drill failed: %s. Its output has the reasons", strings.Join(verdicts, ", "))
}

// backdate moves the fault to the time of its request if an election seems to precede it: a busy
// machine has then read the leader's response late.
func (r *Report) backdate(asked time.Time) {
	t := &r.Timeline
	if !slices.ContainsFunc(t.Events, func(e Event) bool {
		return e.Kind == wire.EventElected && e.Term > r.Before.Term && e.Time.Before(r.FaultTime)
	}) {
		return
	}
	late := r.FaultTime.Sub(asked)
	r.FaultTime, t.fault, t.faultEnd = asked, asked, t.faultEnd.Add(-late)
	if r.HealedMillis != nil {
		*r.HealedMillis += late.Milliseconds()
	}
	t.Events[slices.IndexFunc(t.Events, func(e Event) bool { return e.Kind == eventFault })].Time = asked
	slices.SortStableFunc(t.Events, func(a, b Event) int { return a.Time.Compare(b.Time) })
}
