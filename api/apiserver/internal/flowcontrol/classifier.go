package flowcontrol

import (
	"cmp"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Classifier assigns requests to flows and queues.
type Classifier struct {
	Store   *fsm.Store
	Decoder *resource.Decoder
	Logger  hclog.Logger
}

// Classify returns the queue of a request, and the UID of its FlowSchema if it has one. FlowSchemas
// apply neither to agents nor to administrators: a wrong schema must not slow down the nodes, or its
// own removal.
func (cl Classifier) Classify(id authn.Identity, info request.Info, payer string, inFlight int64) (c fairqueue.Client, schemaUID string) {
	if c = fairqueue.NewClient(payer, inFlight); id.Node != "" || id.IsAdmin() {
		return c, ""
	}
	namespace, request := info.RBACAttributes()
	class, err := Classify(cl.Decoder, cl.Store.View(), Request{Request: request, User: id.RBACUser(), Namespace: namespace})
	if err != nil {
		cl.Logger.Error("cannot read FlowSchemas, using the default flow", "error", err)
	}
	for f := range fairqueue.NumFlows {
		if f.String() == class.Flow && inFlight < fairqueue.BulkThreshold {
			c.Flow = f
		}
	}
	c.Payer = cmp.Or(class.Queue, c.Payer)
	return c, class.SchemaUID
}
