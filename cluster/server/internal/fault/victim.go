package fault

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
)

const (
	// machineFaultDuration leaves time for replacements to become Ready.
	machineFaultDuration = 15 * time.Second
	// machineFaultStart is how late the victim may begin. The lock lasts that much longer than the fault.
	machineFaultStart = 2 * time.Second
)

// admitVictim finds the server on the victim's machine, and checks that the quorum survives without it.
func (in *Injector) admitVictim(ctx context.Context, req *request) error {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	members := in.Node.Status(ctx).Members
	if err := healthy(members); err != nil {
		return err
	}
	machine, err := in.askVictim(ctx, req, req.Target, true)
	if err != nil {
		return err
	}
	req.Machine, req.Server = &machine, ""
	// Names do not tell which server is there, so each one is asked. One in a container has another
	// ID, and is recognized if the others reach it through an address of the machine.
	for _, m := range members {
		if m.Role == wire.RoleNonvoter && !m.Healthy {
			continue
		}
		host, _, _ := net.SplitHostPort(m.Address) // an odd address matches nothing
		switch other, err := in.askServer(ctx, m, req.Name, nil); {
		case err != nil:
			return err
		case other.ID == "":
			return fmt.Errorf("server %s cannot tell whether it runs on the victim's machine: %s", m.Name, other.Refusal)
		case other.ID != machine.ID && !slices.Contains(machine.Addresses, host):
		case other.Refusal != "":
			return fmt.Errorf("server %s runs on the victim's machine: %s", m.Name, other.Refusal)
		case req.Server != "":
			return fmt.Errorf("the fault could cost the quorum: servers %s and %s run on the same machine; move one of them", req.Server, m.Name)
		default:
			req.Server = m.Name
		}
	}
	if req.Server == "" {
		return nil
	}
	if req.freezesServerApart() {
		if _, err := in.askVictim(ctx, req, "", true); err != nil {
			return err
		}
	}
	return in.checkQuorum(ctx, req)
}

// losesLeader reports whether the fault would keep this server from responding.
func (in *Injector) losesLeader(req *request) bool {
	return req.losesMachine() && req.Server == consensus.ServerName(in.ID)
}

// freezesServerApart reports whether the victim has a server process that its agent's fault would spare.
func (r *request) freezesServerApart() bool {
	return r.Name == wire.FaultFreeze && r.Target != "" && r.Server != "" && !r.Machine.Server
}

// loseMachine returns before the victim begins, wire.FaultDelay later. The agent comes first, because
// its stream may pass through the server beside it.
func (in *Injector) loseMachine(ctx context.Context, req *request) error {
	ctx, cancel := context.WithDeadline(ctx, req.deadline.Add(-wire.FaultDelay-req.Duration))
	defer cancel()
	_, err := in.askVictim(ctx, req, req.Target, false)
	if err == nil && req.freezesServerApart() {
		_, err = in.askVictim(ctx, req, "", false)
	}
	return err
}

// askVictim asks the agent of a node or, if node is empty, the request's server.
func (in *Injector) askVictim(ctx context.Context, req *request, node string, dryRun bool) (machine wire.FaultMachine, err error) {
	query := url.Values{"duration": {req.Duration.String()}, "dryRun": {strconv.FormatBool(dryRun)}}
	who := "the agent of node " + node
	if node != "" {
		machine, err = askMachine(ctx, in.agentTransport(ctx, node), "agent", req.Name, query, who)
	} else {
		members := in.Node.Members()
		i := slices.IndexFunc(members, func(m wire.Member) bool { return m.Name == req.Server })
		if who = "server " + req.Server; i < 0 {
			return machine, fmt.Errorf("there is no server %q: see `sheepctl cluster status`", req.Server)
		}
		machine, err = in.askServer(ctx, members[i], req.Name, query)
	}
	if err == nil && machine.Refusal != "" {
		err = fmt.Errorf("%s: %s", who, machine.Refusal)
	}
	return machine, err
}

func (in *Injector) askServer(ctx context.Context, m wire.Member, fault string, query url.Values) (wire.FaultMachine, error) {
	if m.ID == in.ID {
		return Machine{in.Disabled, in.Process, in.Logger}.respond(ctx, fault, query), nil
	}
	return askMachine(ctx, in.Node.LinkTransport(), m.Address, fault, query, "server "+m.Name)
}

func askMachine(ctx context.Context, transport http.RoundTripper, host, fault string, query url.Values, who string) (machine wire.FaultMachine, err error) {
	path := wire.PathUnplug
	if fault == wire.FaultFreeze {
		path = wire.PathFreeze
	}
	req := rpc.Request{Method: http.MethodPost, URL: "http://" + host + path + "?" + query.Encode()}
	machine, err = rpc.Call[wire.FaultMachine](ctx, transport.RoundTrip, req)
	switch status := rpc.ResponseStatus(err); {
	case err == nil:
		return machine, nil
	case status == 0:
		return machine, fmt.Errorf("%s does not respond (%w): see `sheepctl doctor`", who, err)
	case status == http.StatusNotFound:
		return machine, fmt.Errorf("%s is too old for the fault %s: upgrade it", who, fault)
	}
	return machine, fmt.Errorf("%s: %w", who, err)
}
