package fault

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/wire"
)

// unplugger is a Process that can unplug its machine.
type unplugger interface {
	Machine() (wire.FaultMachine, error)
	Unplug(time.Duration) error
}

// Machine serves wire.PathUnplug and wire.PathFreeze to the leader, which has authorized the fault. Without
// a duration it only describes the machine. Its fields are as in Config.
type Machine struct {
	Disabled bool
	Process  Process
	Logger   hclog.Logger
}

// Serve must be reachable for servers only.
func (m Machine) Serve(r *http.Request) (wire.FaultMachine, error) {
	fault := wire.FaultUnplug
	if r.URL.Path == wire.PathFreeze {
		fault = wire.FaultFreeze
	}
	return m.respond(r.Context(), fault, r.URL.Query()), nil
}

func (m Machine) respond(ctx context.Context, fault string, query url.Values) wire.FaultMachine {
	machine, err := m.start(ctx, fault, query)
	if err != nil {
		machine.Refusal = err.Error()
	}
	return machine
}

func (m Machine) start(ctx context.Context, fault string, query url.Values) (machine wire.FaultMachine, err error) {
	process, ok := m.Process.(unplugger)
	if !ok {
		return machine, errors.New("it has no machine of its own")
	}
	switch machine, err = process.Machine(); {
	case err != nil:
		return machine, err
	case m.Disabled:
		return machine, errors.New("faults are disabled (--allow-faults=false)")
	case !query.Has("duration"):
		return machine, nil
	}
	duration, err := wire.ParseFaultDuration(query.Get("duration"))
	switch {
	case err != nil:
		return machine, err
	case query.Get("dryRun") != "false":
		return machine, m.Process.Check(ctx, fault)
	case ctx.Err() != nil: // a late start could outlast the leader's lock
		return machine, ctx.Err()
	}
	suffer := process.Unplug
	if fault == wire.FaultFreeze {
		suffer = m.Process.Hang // the agent freezes the rest
	}
	m.Logger.Warn("a drill takes this machine away", "fault", fault, "duration", duration)
	time.AfterFunc(wire.FaultDelay, func() {
		if err := suffer(duration); err != nil {
			m.Logger.Error("the drill's fault failed", "error", err)
		}
	})
	return machine, nil
}
