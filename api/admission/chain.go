// Package admission is the ordered chain that objects pass on their way into the state. The API
// server and the controllers' runner both call it, before the proposal and never in Apply:
//
//  1. Chain.Mutate: service accounts, classes and limits; mutating policies; mutating webhooks
//  2. the caller sets system fields and validates the object's schema
//  3. Chain.Validate: Pod Security; node features; validating policies; validating webhooks
//  4. Quota.Charge, whose updates join the object's command
//
// Matching, CEL and the webhook protocol are those of k8s.io/apiserver.
package admission

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	kube "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	webhookutil "k8s.io/apiserver/pkg/util/webhook"

	"github.com/shepherd-project/shepherd/api/kubemetrics"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// The operations that admission tells apart.
const (
	Create  = kube.Create
	Update  = kube.Update
	Delete  = kube.Delete
	Connect = kube.Connect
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
	// MaxWaiting is how many requests of clients may wait for webhooks and policies; see slots.
	MaxWaiting int
	// Metrics counts the calls to webhooks. It may be nil.
	Metrics *kubemetrics.Client
}

// Chain admits requests. It is safe for concurrent use.
type Chain struct {
	cfg   Config
	slots slots

	mu    sync.Mutex // held to renew cache
	cache atomic.Pointer[cached]
}

// New makes a Chain. It starts no goroutine.
func New(cfg Config) *Chain {
	return &Chain{cfg: cfg, slots: slots{free: max(cfg.MaxWaiting, 2), sets: map[string]*slotSet{}}}
}

// Request is one operation on one object. It is used by one goroutine.
type Request struct {
	View      *fsm.View
	User      user.DefaultInfo
	Operation kube.Operation
	// Kind and Subresource are those of the URL.
	Kind        *resource.Kind
	Subresource string
	// Name is empty until a generated name has been drawn.
	Namespace, Name string
	// Object is defaulted, and is changed in place; nil for a delete. Old is only read.
	Object, Old runtime.Object
	// Controller: a built-in controller makes the request. It reads no warnings, and its pod
	// templates may be older than today's rules.
	Controller bool
	Rand       resource.Source

	// BuiltinOnly skips webhooks and policies, and with them the following fields.
	BuiltinOnly   bool
	DryRun        bool
	Query         url.Values
	DeleteOptions *metav1.DeleteOptions
	// Memo, if set, belongs to all attempts of this request.
	Memo *Memo
	// Waiter, if set, is told before the request waits, to release what others need.
	Waiter interface{ BeforeWait() }

	// Mutated is a result: a webhook or policy has changed Object.
	Mutated bool
	// Warnings for the client and Annotations for the audit log are results, also after a denial.
	Warnings    []string
	Annotations map[string]string
}

// Mutate runs the mutating steps. Its error is an API status.
func (c *Chain) Mutate(ctx context.Context, r *Request) error {
	if err := c.complete(r); err != nil {
		return err
	}
	if err := c.extend(ctx, r, true); err != nil {
		return err
	}
	markHandWritten(r)
	return completePodResources(r)
}

// Validate runs the validating steps on an object whose schema is valid. Its error is an API status.
func (c *Chain) Validate(ctx context.Context, r *Request) error {
	if err := c.checkPodSecurity(r); err != nil {
		return err
	}
	if err := c.checkResize(r); err != nil {
		return err
	}
	if err := c.checkFeatures(r); err != nil {
		return err
	}
	if err := c.checkStorage(r); err != nil {
		return err
	}
	if err := c.register(ctx, r); err != nil {
		return err
	}
	return c.extend(ctx, r, false)
}

func (r *Request) annotate(key, value string) {
	if r.Annotations == nil {
		r.Annotations = map[string]string{}
	}
	r.Annotations[key] = value
}

func forbidden(kind *resource.Kind, obj runtime.Object, why error) error {
	m := obj.(metav1.Object)
	return apierrors.NewForbidden(kind.GVR().GroupResource(), cmp.Or(m.GetName(), m.GetGenerateName()), why)
}
