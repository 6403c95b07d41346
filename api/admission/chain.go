// Package admission is the ordered chain that objects pass on their way into the state. The API
// server and the controllers' runner both call it, before the proposal and never in Apply:
//
//  1. Chain.Mutate: service accounts, classes and limits; mutating policies; mutating webhooks
//  2. the caller sets system fields and validates the object's schema
//  3. Chain.Validate: Pod Security; node features; validating policies; validating webhooks
//  4. Quota.Charge, whose updates join the object's command
//
// A new built-in step belongs in package builtin: the runner calls only that for a write that no
// webhook or policy matches. Matching, CEL and the webhook protocol are those of k8s.io/apiserver.
package admission

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	webhookutil "k8s.io/apiserver/pkg/util/webhook"

	"github.com/shepherd-project/shepherd/api/admission/builtin"
	"github.com/shepherd-project/shepherd/api/base/kubemetrics"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// The operations that admission tells apart.
const (
	Create  = builtin.Create
	Update  = builtin.Update
	Delete  = builtin.Delete
	Connect = builtin.Connect
)

type (
	// Request is one operation on one object.
	Request = builtin.Request
	// Memo caches the results of webhooks and policies across the attempts of a request.
	Memo = builtin.Memo
	// Quota is the last step of the chain.
	Quota = builtin.Quota
)

// Config is what a Chain depends on.
type Config struct {
	Decoder *resource.Decoder
	// EvictionGrace is what the default tolerations of new pods state. With 0 they get none.
	EvictionGrace time.Duration

	// Store holds the webhook configurations and policies. If it is nil, only the built-in steps
	// run, and the following fields are not used.
	Store *fsm.Store
	// Dial connects to a webhook: NAME.NAMESPACE.svc:PORT, or the host of its URL.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Services, if set, replaces the address of a Service before each call.
	Services webhookutil.ServiceResolver
	// Authorizer answers the permission checks in CEL expressions.
	Authorizer authorizer.UnconditionalAuthorizer
	// FieldTypes says how apply configurations merge into built-in kinds.
	FieldTypes func() (managedfields.TypeConverter, error)
	// NodeUsage is that of builtin.Steps.
	NodeUsage func(node string) *wire.NodeUsage
	// EarlierServer is that of builtin.Steps.
	EarlierServer func() string
	// MaxWaiting is how many requests of clients may wait for webhooks and policies; see slots.
	MaxWaiting int
	// Metrics counts the calls to webhooks. It may be nil.
	Metrics *kubemetrics.Client
}

// Chain admits requests. It is safe for concurrent use.
type Chain struct {
	cfg   Config
	steps builtin.Steps
	slots slots

	mu    sync.Mutex // held to renew cache
	cache atomic.Pointer[cached]
}

// New makes a Chain. It starts no goroutine.
func New(cfg Config) *Chain {
	return &Chain{
		cfg:   cfg,
		steps: builtin.Steps{Decoder: cfg.Decoder, EvictionGrace: cfg.EvictionGrace, NodeUsage: cfg.NodeUsage, EarlierServer: cfg.EarlierServer},
		slots: slots{free: max(cfg.MaxWaiting, 2), sets: map[string]*slotSet{}},
	}
}

// Builtin returns the chain's built-in steps.
func (c *Chain) Builtin() *builtin.Steps { return &c.steps }

// Mutate runs the mutating steps. Its error is an API status.
func (c *Chain) Mutate(ctx context.Context, r *Request) error {
	if err := c.steps.Complete(r); err != nil {
		return err
	}
	if err := c.extend(ctx, r, true); err != nil {
		return err
	}
	return c.steps.Finish(r)
}

// Validate runs the validating steps on an object whose schema is valid. Its error is an API status.
func (c *Chain) Validate(ctx context.Context, r *Request) error {
	if err := c.steps.Validate(r); err != nil {
		return err
	}
	if err := c.register(ctx, r); err != nil {
		return err
	}
	return c.extend(ctx, r, false)
}

// Quota starts with nothing charged. newest returns an index that is at least as new as the view.
func (c *Chain) Quota(v *fsm.View, newest func() *index.Snapshot, namespace string, now time.Time) (Quota, error) {
	return c.steps.Quota(v, newest, namespace, now)
}
