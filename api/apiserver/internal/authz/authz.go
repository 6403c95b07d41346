// Package authz authorizes requests. Administrators may do everything, agents are subject to package
// nodeauth, and everybody else to RBAC, with its privilege escalation checks.
package authz

import (
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/nodeauth"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/rbac"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Authorizer authorizes requests. It is safe for concurrent use.
type Authorizer struct {
	rbac      *rbac.Cache
	decoder   *resource.Decoder
	index     *index.Index
	checkNode func(view *fsm.View, node, key string) error
}

// New returns an authorizer for the store. checkNode returns why a node's key is revoked in a
// view; it may be nil.
func New(store *fsm.Store, decoder *resource.Decoder, index *index.Index, checkNode func(view *fsm.View, node, key string) error) *Authorizer {
	return &Authorizer{rbac: rbac.NewCache(store, decoder), decoder: decoder, index: index, checkNode: checkNode}
}

// Authorize returns nil if the request is allowed in the view, else a 403 with Kubernetes' message. A
// write also needs AuthorizeObject, once its body is decoded. Role bindings do not apply to
// administrators and agents. It does not read info.Kind, so it also serves access reviews.
func (a *Authorizer) Authorize(view *fsm.View, id authn.Identity, info request.Info) error {
	switch {
	case id.IsAdmin():
		return nil
	case id.Node != "":
		return a.authorizeNode(view, id, info)
	}
	allowed, err := a.allows(id, info)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if !allowed {
		return Forbidden(id, info, "")
	}
	return nil
}

// allows reports whether RBAC allows the request.
func (a *Authorizer) allows(id authn.Identity, info request.Info) (bool, error) {
	namespace, request := info.RBACAttributes()
	index, err := a.rbac.In(namespace)
	return err == nil && index.Allows(id.RBACUser(), request), err
}

func (a *Authorizer) authorizeNode(view *fsm.View, id authn.Identity, info request.Info) error {
	if err := a.checkNodeKey(view, id); err != nil {
		return err
	}
	allowed, reason, err := a.NodeRequest(view, id, info).Authorize()
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if !allowed {
		return Forbidden(id, info, reason)
	}
	return nil
}

// NodeRequest describes an agent's request to the node authorizer.
func (a *Authorizer) NodeRequest(view *fsm.View, id authn.Identity, info request.Info) nodeauth.Request {
	return nodeauth.Request{View: view, Index: a.index, Decoder: a.decoder, Node: id.Node, Info: info}
}

// AuthorizeObject runs the checks that need the object of a write: privilege escalation for users, and
// node restrictions for agents. old is the stored object, or nil for a create. obj is the object as it
// would be stored.
func (a *Authorizer) AuthorizeObject(view *fsm.View, id authn.Identity, info request.Info, old, obj runtime.Object) error {
	switch {
	case id.IsAdmin():
		return nil
	case id.Node == "":
		return a.checkGrant(view, id, info, old, obj)
	}
	accessor, err := meta.Accessor(obj)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	node := a.NodeRequest(view, id, info)
	if !node.AllowsName(accessor.GetName()) {
		info.Name = accessor.GetName()
		return Forbidden(id, info, "a node may only write the object with its own name")
	}
	reason, err := node.AuthorizeObject(old, obj, accessor)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if reason != "" {
		return Forbidden(id, info, reason)
	}
	return nil
}

// Forbidden is the 403 for a request. reason may be empty.
func Forbidden(id authn.Identity, info request.Info, reason string) *apierrors.StatusError {
	var message string
	if info.GVR.Resource == "" {
		message = fmt.Sprintf("User %q cannot %s path %q", id.User, info.Verb, info.Path)
	} else {
		_, asked := info.RBACAttributes()
		name := asked.Resource
		if asked.Subresource != "" {
			name += "/" + asked.Subresource
		}
		message = fmt.Sprintf("User %q cannot %s resource %q in API group %q ", id.User, info.Verb, name, info.GVR.Group)
		if info.Namespace != "" {
			message += fmt.Sprintf("in the namespace %q", info.Namespace)
		} else {
			message += "at the cluster scope"
		}
	}
	if reason != "" {
		message += ": " + reason
	}
	return apierrors.NewForbidden(info.GroupResource(), info.Name, errors.New(message))
}

// checkNodeKey repeats an agent's authentication in the view that its request reads or changes.
// The server that received the request may not have applied the deletion of its Node yet.
func (a *Authorizer) checkNodeKey(view *fsm.View, id authn.Identity) error {
	if a.checkNode == nil {
		return nil
	}
	if err := a.checkNode(view, id.Node, id.NodeKey()); err != nil {
		return apierrors.NewUnauthorized(err.Error())
	}
	return nil
}
