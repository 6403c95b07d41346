package fault

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	defaultDuration = 5 * time.Second
	// killLock lasts until the next leader's own health check protects the quorum.
	killLock = 3 * time.Second
)

// request is one fault on its way through parse, admit, lock and suffer.
type request struct {
	wire.Fault
	dryRun   bool
	term     uint64
	peer     string // the ID of Target, if that is a server
	deadline time.Time
}

// losesMachine reports whether the victim is a whole machine.
func (r *request) losesMachine() bool {
	return r.Name == wire.FaultUnplug || r.Name == wire.FaultFreeze
}

func parse(u *url.URL, nodeTimeout time.Duration) (*request, error) {
	req := &request{Fault: wire.Fault{Name: strings.TrimPrefix(u.Path, wire.PathFaults+"/"), Duration: defaultDuration}}
	switch req.Name {
	case wire.FaultHang, wire.FaultIsolate, wire.FaultCutLink, wire.FaultStallDisk:
	case wire.FaultTransfer:
		req.Duration = 0
	case wire.FaultKill:
		req.Duration = killLock
	case wire.FaultWorker:
		req.Duration = min(nodeTimeout+defaultDuration, wire.MaxFaultDuration)
	case wire.FaultUnplug, wire.FaultFreeze:
		req.Duration = machineFaultDuration
	default:
		err := fmt.Errorf("unknown fault %q: use transfer, kill, hang, isolate, cut-link, stall-disk, worker, unplug or freeze", req.Name)
		return nil, wire.WithCause(err, wire.CauseUnsupported)
	}
	for name, values := range u.Query() {
		if len(values) > 1 {
			return nil, fmt.Errorf("parameter %q is given more than once", name)
		}
		if err := req.set(name, values[0]); err != nil {
			return nil, fmt.Errorf("parameter %q: %w", name, err)
		}
	}
	if req.Name == wire.FaultWorker && req.Target == "" {
		return nil, errors.New("the fault worker needs a node as its target")
	}
	if req.losesMachine() && (req.Target == "") == (req.Server == "") {
		return nil, fmt.Errorf("the fault %s needs either a node as its target, or a server", req.Name)
	}
	return req, nil
}

func (r *request) set(name, value string) (err error) {
	switch {
	case name == "dryRun":
		r.dryRun, err = strconv.ParseBool(value)
	case name == "term":
		r.term, err = strconv.ParseUint(value, 10, 64)
	case name == "target" && (r.Name == wire.FaultWorker || r.Name == wire.FaultCutLink || r.losesMachine()):
		r.Target = value
	case name == "server" && r.losesMachine():
		r.Server = value
	case name == "duration" && r.Name != wire.FaultTransfer && r.Name != wire.FaultKill:
		r.Duration, err = wire.ParseFaultDuration(value)
	default:
		err = fmt.Errorf("the fault %s does not take it", r.Name)
	}
	return err
}
