package builtin

import (
	"net/url"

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
	Rand       resource.Source // no step uses it

	// BuiltinOnly makes admission.Chain skip webhooks and policies, and with them the following
	// fields. Steps.Admit does the same without a chain.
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

// Annotate adds an annotation for the audit log.
func (r *Request) Annotate(key, value string) {
	if r.Annotations == nil {
		r.Annotations = map[string]string{}
	}
	r.Annotations[key] = value
}

// Memo caches the results of webhooks and policies, for a request that is planned again after a
// conflict on a quota or an address. The zero value is empty. Only admission.Chain uses the fields.
type Memo struct{ Mutating, Validating any }
