package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/hashicorp/go-hclog"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/flowcontrol"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// flow is what sort of request waits. Where requests wait for each other (see turns), the
// flows take turns, and the clients within each flow.
type flow int

const (
	flowNodes       flow = iota // of the cluster's agents, who report how nodes and pods are
	flowControllers             // of service accounts and the system's own users
	flowPeople                  // of everybody else
	flowBulk                    // what a client asks beyond bulkFrom requests at a time, and the rest of a long answer
	flows                       // how many there are
)

func (f flow) String() string { return [...]string{"nodes", "controllers", "people", "bulk"}[f] }

// flowSteps divide the turns while all flows wait: nodes get eight for each one of bulk.
var flowSteps = [flows]uint64{1, 2, 4, 8}

// bulkFrom is how many requests a client may have under way before more of them are bulk.
const bulkFrom = 32

// client is who waits for a turn: who pays for the request, and its flow.
type client struct {
	payer string
	flow  flow
}

// clientOf is a client that has underWay other requests under way.
func clientOf(payer string, underWay int64) client {
	switch {
	case underWay >= bulkFrom:
		return client{payer, flowBulk}
	case strings.HasPrefix(payer, "system:node:"):
		return client{payer, flowNodes}
	case strings.HasPrefix(payer, "system:"):
		return client{payer, flowControllers}
	}
	return client{payer, flowPeople}
}

// classifier assigns requests to flows and queues.
type classifier struct {
	Store   *fsm.Store
	Decoder *resource.Decoder
	Logger  hclog.Logger
}

// classify is clientOf with FlowSchemas. They apply neither to agents nor to administrators: a
// wrong schema must not slow down the nodes, or its own removal.
func (cl classifier) classify(id Identity, info requestInfo, payer string, inFlight int64) (c client, schemaUID string) {
	if c = clientOf(payer, inFlight); id.Node != "" || isAdmin(id) {
		return c, ""
	}
	namespace, request := info.right()
	class, err := flowcontrol.Classify(cl.Decoder, cl.Store.View(), flowcontrol.Request{Request: request, User: rbacUser(id), Namespace: namespace})
	if err != nil {
		cl.Logger.Error("cannot read FlowSchemas, using the default flow", "error", err)
	}
	for f := range flows {
		if f.String() == class.Flow && inFlight < bulkFrom {
			c.flow = f
		}
	}
	c.payer = cmp.Or(class.Queue, c.payer)
	return c, class.SchemaUID
}

type clientKey struct{}

// withClient records the client of a request.
func withClient(ctx context.Context, c client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// clientFrom is who waits for the turns of a request.
func clientFrom(ctx context.Context) client {
	if c, ok := ctx.Value(clientKey{}).(client); ok {
		return c
	}
	return clientOf(identityFrom(ctx).Payer(), 0)
}

// admit gives a request one of the places that its client has a share of, until end.
// The error is a 429 that says when to try again.
func (s *Server) admit(w http.ResponseWriter, r *http.Request, info requestInfo) (admitted *http.Request, end func(), err error) {
	payer, places := identityFrom(r.Context()).Payer(), s.requests
	if info.lasts() {
		places = s.watches
	}
	c, schemaUID := s.classifier.classify(identityFrom(r.Context()), info, payer, s.requests.heldBy(payer))
	if schemaUID != "" {
		w.Header().Set(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID, schemaUID)
	}
	if !places.take(payer, 1) {
		s.metrics.flows.refused.WithLabelValues(c.flow.String()).Inc()
		return r, nil, apierrors.NewTooManyRequests(fmt.Sprintf("%s has too many requests or watches in flight at this server, try again", payer), 1)
	}
	underWay := s.metrics.flows.underWay.WithLabelValues(c.flow.String())
	underWay.Inc()
	return r.WithContext(withClient(r.Context(), c)), func() {
		underWay.Dec()
		places.give(payer, 1)
	}, nil
}
