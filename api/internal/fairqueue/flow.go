package fairqueue

import (
	"context"
	"strings"

	"github.com/shepherd-project/shepherd/api/internal/authn"
)

// Flow is what sort of request waits. Where requests wait for each other (see turns), the
// flows take turns, and the clients within each flow.
type Flow int

const (
	FlowNodes       Flow = iota // of the cluster's agents, who report how nodes and pods are
	FlowControllers             // of service accounts and the system's own users
	FlowPeople                  // of everybody else
	FlowBulk                    // what a client asks beyond BulkFrom requests at a time, and the rest of a long answer
	NumFlows                    // how many there are
)

func (f Flow) String() string { return [...]string{"nodes", "controllers", "people", "bulk"}[f] }

// strides divide the turns while all flows wait: nodes get eight for each one of bulk.
var strides = [NumFlows]uint64{1, 2, 4, 8}

// BulkThreshold is how many requests a client may have under way before more of them are bulk.
const BulkThreshold = 32

// Client is who waits for a turn: who pays for the request, and its flow.
type Client struct {
	Payer string
	Flow  Flow
}

// NewClient is a client that has underWay other requests under way.
func NewClient(payer string, inFlight int64) Client {
	switch {
	case inFlight >= BulkThreshold:
		return Client{payer, FlowBulk}
	case strings.HasPrefix(payer, "system:node:"):
		return Client{payer, FlowNodes}
	case strings.HasPrefix(payer, "system:"):
		return Client{payer, FlowControllers}
	}
	return Client{payer, FlowPeople}
}

type clientKey struct{}

// NewContext records the client of a request.
func NewContext(ctx context.Context, c Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// FromContext is who waits for the turns of a request.
func FromContext(ctx context.Context) Client {
	if c, ok := ctx.Value(clientKey{}).(Client); ok {
		return c
	}
	return NewClient(authn.FromContext(ctx).Payer(), 0)
}
