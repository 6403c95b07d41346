package drill

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

var errUncertain = errors.New("if the fault has begun, it ends by itself: see `sheepctl cluster status`")

func (r *run) replica(name string) (replica, error) {
	if i := slices.IndexFunc(r.replicas, func(s replica) bool { return s.name == name }); i >= 0 {
		return r.replicas[i], nil
	}
	return replica{}, fmt.Errorf("this machine does not reach server %s: run the drill where all servers are reachable", name)
}

// witness is a server that the fault spares, if this machine reaches one.
func (r *run) witness(victims ...string) replica {
	return r.replicas[max(slices.IndexFunc(r.replicas, func(s replica) bool { return !slices.Contains(victims, s.name) }), 0)]
}

// request asks the leader for the fault. It is never repeated.
func (r *run) request(ctx context.Context, status *survey.Result, dryRun bool) (granted wire.Fault, err error) {
	leader, err := r.replica(status.Leader)
	if err != nil {
		return granted, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := leader.api.RESTClient().Post().AbsPath(wire.PathFaults, r.Fault.Name).MaxRetries(0).Param("term", fmt.Sprint(status.Term))
	if dryRun {
		req.Param("dryRun", "true")
	}
	if r.Node != "" {
		req.Param("target", r.Node)
	} else if r.server != "" {
		req.Param("server", r.server)
	}
	if r.FaultDuration != 0 {
		req.Param("duration", r.FaultDuration.String())
	}
	body, err := req.DoRaw(ctx)
	if err == nil {
		if err = json.Unmarshal(body, &granted); err == nil && r.losesMachine() && granted.Machine == nil {
			err = fmt.Errorf("server %s did not describe the victim's machine", leader.name)
		}
		return granted, err
	}
	var refused wire.Error
	_ = json.Unmarshal(body, &refused) // without a message, err has the status
	switch code := statusCode(err); {
	case !dryRun && (code == 0 || code >= http.StatusInternalServerError):
		return granted, fmt.Errorf("server %s: %s; %w", leader.name, cmp.Or(refused.Message, err.Error()), errUncertain)
	case code == http.StatusForbidden:
		return granted, fmt.Errorf("%s: ask an administrator for the ClusterRole shepherd:drill", refused.Message)
	}
	return granted, errors.New(cmp.Or(refused.Message, err.Error()))
}

func statusCode(err error) int32 {
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok {
		return status.ErrStatus.Code
	}
	return 0
}

// preflight gets a refusal before anything is written, and learns the fault's duration.
func (r *run) preflight(ctx context.Context, status *survey.Result) (err error) {
	if err := support.CheckMembers(status.Members); err != nil {
		return err
	}
	if r.Fault.Name == wire.FaultWorker {
		r.chosenNode = r.Node == ""
		if r.Node, err = r.chooseWorker(ctx); err != nil {
			return err
		}
	}
	if _, unreachable := r.replica(status.Leader); r.Fault.Name == "" || r.Fault.Inject != nil && unreachable != nil {
		r.external = true
		return nil
	}
	var planned wire.Fault
	if r.losesMachine() {
		planned, err = r.chooseMachine(ctx, status)
	} else {
		planned, err = r.request(ctx, status, true)
	}
	interval := max(r.Interval, defaultInterval*(planned.Duration/fullRateTime))
	if r.slowdown = interval - r.Interval; err != nil || r.slowdown == 0 {
		return err
	}
	if r.MaxGap > 0 && r.MaxGap < 2*interval {
		return fmt.Errorf("in a fault of %v each writer writes only every %v: raise --max-gap to %v, or shorten --fault-duration", planned.Duration, interval, 2*interval)
	}
	fmt.Fprintf(r.Progress, "in this long fault each writer writes every %v; the write gap includes that pause\n", interval)
	return nil
}

// victim is empty for the faults that hit the leader.
func (r *run) victim() string { return cmp.Or(r.Node, r.server) }

// inject starts the fault and describes it in the report.
func (r *run) inject(ctx context.Context, status *survey.Result, leader wire.Member, report *Report) error {
	report.Fault = FaultReport{Name: cmp.Or(r.Fault.Name, killCommand), Description: r.Fault.Description, Injected: r.Fault.Injected, Victim: cmp.Or(r.victim(), leader.Name)}
	if r.losesMachine() {
		report.Fault.Node, report.Fault.Server = r.Node, r.server
	}
	if busy := r.journal.state(leader.Name).Busy; busy != "" {
		return refusal(errors.New(busy))
	}
	r.enter(r.Fault.Action + " " + report.Fault.Victim)
	r.asked = time.Now()
	if report.FaultTime = r.asked; r.external {
		return r.Fault.Inject(ctx, r.api.RESTClient(), leader)
	}
	granted, err := r.request(ctx, status, false)
	switch {
	case errors.Is(err, errUncertain):
		return err
	case err != nil:
		return refusalUnderLoad(err)
	case r.Fault.Name == wire.FaultTransfer:
		return nil
	case r.Fault.Name == wire.FaultCutLink:
		report.Fault.Peer = granted.Target
	}
	report.FaultTime = time.Now().Add(wire.FaultDelay)
	if r.faultEnd = report.FaultTime; r.Fault.lasts() {
		r.faultEnd, report.Fault.DurationMillis = report.FaultTime.Add(granted.Duration), granted.Duration.Milliseconds()
		fmt.Fprintf(r.Progress, "the fault ends by itself in %v\n", granted.Duration)
	}
	backoff.Sleep(ctx, time.Until(report.FaultTime))
	return nil
}

// awaitHealing returns when the cluster could take the next fault.
func (r *run) awaitHealing(ctx context.Context, report *Report) {
	backoff.Sleep(ctx, time.Until(r.faultEnd))
	r.enter("waiting until " + report.Fault.Victim + " is healthy")
	var healed time.Time // exact, so that it follows the events that it has waited for
	err := retryFor(ctx, r.HealTimeout, func(ctx context.Context) error {
		status, err := r.Cluster.Ask(ctx)
		if err == nil {
			_, err = r.Fault.admit(status)
		}
		if err == nil && r.Node != "" {
			err = r.workerHealthy(ctx)
		}
		if err == nil && r.losesMachine() {
			err = r.workloads.complete()
		}
		if err != nil {
			report.HealedMillis = nil
			return err
		}
		if report.HealedMillis == nil {
			healed = time.Now()
			report.HealedMillis = new(healed.Sub(report.FaultTime).Milliseconds())
		}
		// A victim that dies late can pass the check above. Its last state may predate the lock.
		asked := time.Now()
		r.readJournals(ctx)
		if _, unreachable := r.replica(status.Leader); r.Fault.Fatal && unreachable == nil && !r.journal.current(status.Leader, asked) {
			report.HealedMillis = nil
			return fmt.Errorf("the leader %s does not respond", status.Leader)
		}
		if busy := r.journal.state(status.Leader).Busy; busy != "" {
			return errors.New(busy)
		}
		return nil
	})
	if report.HealedMillis == nil {
		report.Unhealed = err.Error()
		return
	}
	r.recorder.mark(Event{Kind: eventHealed, Subject: report.Fault.Victim, Time: healed})
}

// missed reports whether the evidence for the fault is lacking. For the faults that are not
// named here, the change of leader is the evidence.
func (r *run) missed(report *Report, l *load, incarnation string, end time.Time) bool {
	switch victim := report.Fault.Victim; r.Fault.Name {
	case "":
		return r.Fault.Fatal && l.undisturbed(victim, report.FaultTime, end)
	case wire.FaultKill:
		return report.Unhealed == "" && r.journal.state(victim).Incarnation == incarnation
	case wire.FaultIsolate, wire.FaultCutLink:
		return !r.recorder.snapshot().has(wire.EventDropped)
	case wire.FaultWorker:
		return !r.recorder.snapshot().has(eventSilent)
	case wire.FaultUnplug, wire.FaultFreeze:
		return !report.Timeline.has(eventSilent) || report.Timeline.has(eventResponded)
	}
	return false
}
