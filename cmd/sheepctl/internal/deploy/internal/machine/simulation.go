package machine

import (
	"context"
	"io"
	"net"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Simulation stands in for ssh and for this computer's network, so that tests can run the commands in a synctest bubble.
type Simulation interface {
	// Executor returns nil for a machine that does not respond.
	Executor(host string) remote.Server
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// perform runs an operation through ssh, or in the simulation.
func perform[In, Out any](
	ctx context.Context, h *Host, op remote.Op[In, Out], in In, input io.Reader, read func(io.Reader) error,
) (out Out, err error) {
	if h.Link.options.Simulation == nil {
		return op.Do(ctx, h.machine(), in, input, read)
	}
	executor := h.Link.options.Simulation.Executor(h.Destination)
	if executor == nil {
		return out, &remote.Exit{Code: 255, Stderr: "no route to host"}
	}
	return op.DoIn(ctx, executor, in, input, read)
}

// SSHHostname returns the name or address to which ssh connects.
func (h *Host) SSHHostname(ctx context.Context) string {
	if h.Link.options.Simulation != nil {
		return h.Destination
	}
	return h.SSH().Hostname(ctx)
}

// lookUpHost returns nothing for a name that does not resolve.
func (l *Link) lookUpHost(ctx context.Context, name string) []string {
	if l.options.Simulation != nil {
		return nil
	}
	addresses, _ := net.DefaultResolver.LookupHost(ctx, name)
	return addresses
}

// DialFromHere connects from this computer.
func (l *Link) DialFromHere(ctx context.Context, address string) (net.Conn, error) {
	if l.options.Simulation != nil {
		return l.options.Simulation.DialContext(ctx, "tcp", address)
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}
