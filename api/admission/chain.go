// Package admission is the ordered chain that objects pass on their way into the state. The API
// server and the controllers' runner both call it, before the proposal and never in Apply:
//
//  1. Chain.Mutate: service accounts, classes and limits
//  2. the caller sets system fields and validates the object's schema
//  3. Chain.Validate: Pod Security
//  4. Quota.Charge, whose updates join the object's command
package admission

import (
	"cmp"
	"context"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kube "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"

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
}

// Chain admits requests. It is safe for concurrent use.
type Chain struct {
	cfg Config
}

// New makes a Chain. It starts no goroutine.
func New(cfg Config) *Chain { return &Chain{cfg: cfg} }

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

	// Warnings for the client and Annotations for the audit log are results, also after a denial.
	Warnings    []string
	Annotations map[string]string
}

// Mutate runs the mutating steps. Its error is an API status.
func (c *Chain) Mutate(ctx context.Context, r *Request) error {
	return c.complete(r)
}

// Validate runs the validating steps on an object whose schema is valid. Its error is an API status.
func (c *Chain) Validate(ctx context.Context, r *Request) error {
	return c.checkPodSecurity(r)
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
