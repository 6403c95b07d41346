package fault

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster"
)

const (
	// unplugDuration leaves time for replacements to become Ready.
	unplugDuration = 15 * time.Second
	// unplugStart is how late the victim may begin. The lock lasts that much longer than the fault.
	unplugStart = 2 * time.Second
)

// admitUnplug finds the server on the victim's machine, and checks that the quorum survives without it.
func (in *Injector) admitUnplug(ctx context.Context, req *request) error {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	members := in.Node.Status(ctx).Members
	if err := healthy(members); err != nil {
		return err
	}
	machine, err := in.askVictim(ctx, req, true)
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
		switch other, err := in.askServer(ctx, m, nil); {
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
	return in.checkQuorum(ctx, req)
}

// unplugsLeader reports whether the fault would keep this server from responding.
func (in *Injector) unplugsLeader(req *request) bool {
	return req.Name == wire.FaultUnplug && req.Server == cluster.ServerName(in.ID)
}

// unplug returns before the victim begins, wire.FaultDelay later.
func (in *Injector) unplug(ctx context.Context, req *request) error {
	ctx, cancel := context.WithDeadline(ctx, req.deadline.Add(-wire.FaultDelay-req.Duration))
	defer cancel()
	_, err := in.askVictim(ctx, req, false)
	return err
}

// askVictim asks the agent if the request names a node, and else the server.
func (in *Injector) askVictim(ctx context.Context, req *request, dryRun bool) (machine wire.FaultMachine, err error) {
	query := url.Values{"duration": {req.Duration.String()}, "dryRun": {strconv.FormatBool(dryRun)}}
	who := "the agent of node " + req.Target
	if req.Target != "" {
		machine, err = askMachine(ctx, in.agentTransport(ctx, req.Target), "agent", query, who)
	} else {
		members := in.Node.Members()
		i := slices.IndexFunc(members, func(m wire.Member) bool { return m.Name == req.Server })
		if who = "server " + req.Server; i < 0 {
			return machine, fmt.Errorf("there is no server %q: see `sheepctl cluster status`", req.Server)
		}
		machine, err = in.askServer(ctx, members[i], query)
	}
	if err == nil && machine.Refusal != "" {
		err = fmt.Errorf("%s: %s", who, machine.Refusal)
	}
	return machine, err
}

func (in *Injector) askServer(ctx context.Context, m wire.Member, query url.Values) (wire.FaultMachine, error) {
	if m.ID == in.ID {
		return Machine{in.Disabled, in.Process, in.Logger}.respond(ctx, query), nil
	}
	return askMachine(ctx, in.Node.LinkTransport(), m.Address, query, "server "+m.Name)
}

func askMachine(ctx context.Context, transport http.RoundTripper, host string, query url.Values, who string) (machine wire.FaultMachine, err error) {
	call, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+host+wire.PathUnplug+"?"+query.Encode(), nil)
	if err != nil {
		return machine, err
	}
	resp, err := transport.RoundTrip(call)
	if err != nil {
		return machine, fmt.Errorf("%s does not respond (%w): see `sheepctl doctor`", who, err)
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusNotFound:
		return machine, fmt.Errorf("%s is too old for the fault unplug: upgrade it", who)
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(resp.Body, wire.MaxSmall)).Decode(&machine)
	default:
		err = errors.New(resp.Status)
	}
	if err != nil {
		return machine, fmt.Errorf("%s: %w", who, err)
	}
	return machine, nil
}
