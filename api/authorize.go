package api

import (
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/rbac"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// nodeLeaseNamespace holds the nodes' leases, for Kubernetes clients.
const nodeLeaseNamespace = "kube-node-lease"

// accessControl authorizes requests. It is safe for concurrent use.
type accessControl struct {
	rights    *rbac.Cache
	decoder   *resource.Decoder
	index     *index.Index
	checkNode func(view *fsm.View, node, key string) error
}

// newAccessControl returns an authorizer for the store. checkNode returns why a node's key is revoked in a
// view; it may be nil.
func newAccessControl(store *fsm.Store, decoder *resource.Decoder, index *index.Index, checkNode func(view *fsm.View, node, key string) error) *accessControl {
	return &accessControl{rights: rbac.NewCache(store, decoder), decoder: decoder, index: index, checkNode: checkNode}
}

// authorize says whether the identity may do what info asks for, in the state
// of view: nil, or 403 with upstream's sentence. A write that it allows needs
// authorizeObject besides, once its body is known.
//
// The administrator may do everything and an agent what concerns its node, its pods
// and what these refer to, whatever roles are bound to them. Everybody else may do what a
// Role or a ClusterRole allows. It judges by info.GVR and info.Path, so that it can also
// answer reviews.
func (a *accessControl) authorize(view *fsm.View, id Identity, info requestInfo) error {
	switch {
	case isAdmin(id):
		return nil
	case id.Node != "":
		return a.authorizeAgent(view, id, info)
	}
	allowed, err := a.allows(id, info)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if !allowed {
		return forbid(id, info, "")
	}
	return nil
}

// allows says whether a role allows a user what info asks for.
func (a *accessControl) allows(id Identity, info requestInfo) (bool, error) {
	namespace, request := info.right()
	index, err := a.rights.In(namespace)
	return err == nil && index.Allows(rbacUser(id), request), err
}

func (a *accessControl) authorizeAgent(view *fsm.View, id Identity, info requestInfo) error {
	if err := a.checkNodeKey(view, id); err != nil {
		return err
	}
	allowed, reason, err := a.nodeRequest(view, id, info).check()
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if !allowed {
		return forbid(id, info, reason)
	}
	return nil
}

// nodeRequest describes an agent's request to the node authorizer.
func (a *accessControl) nodeRequest(view *fsm.View, id Identity, info requestInfo) agentRules {
	return agentRules{view: view, index: a.index, decoder: a.decoder, node: id.Node, info: info}
}

// right is what the request asks for as rules say it, and in which namespace. One of a
// collection that selects an object by its name is about that object, and a namespace
// belongs to itself.
func (i requestInfo) right() (namespace string, r rbac.Request) {
	if i.GVR.Resource == "" {
		return "", rbac.Request{Verb: i.Verb, Path: i.Path}
	}
	r = rbac.Request{Verb: i.Verb, Group: i.GVR.Group, Resource: i.GVR.Resource, Subresource: i.Subresource, Name: i.Name}
	if r.Name == "" && (i.Verb == "list" || i.Verb == "watch") && i.Query.Get("fieldSelector") != "" {
		if selector, err := fields.ParseSelector(i.Query.Get("fieldSelector")); err == nil {
			r.Name, _ = selector.RequiresExactMatch("metadata.name")
		}
	}
	if i.groupResource().String() == "namespaces" && i.Namespace == "" {
		return r.Name, r
	}
	return i.Namespace, r
}

// authorizeObject checks what can only be decided with the object of a write. Nobody may
// hand out rights that they lack (checkGrant). An agent may write its own Node and its own
// lease, and no other's. Of its Node it may write only what describes the machine
// (forbiddenInNode), and events only about itself and its pods. old is the object as it is
// stored, nil for one that is created; obj is the object as it would be stored.
func (a *accessControl) authorizeObject(view *fsm.View, id Identity, info requestInfo, old, obj runtime.Object) error {
	switch {
	case isAdmin(id):
		return nil
	case id.Node == "":
		return a.checkGrant(view, id, info, old, obj)
	}
	accessor, err := meta.Accessor(obj)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	node := a.nodeRequest(view, id, info)
	if !node.allowsName(accessor.GetName()) {
		info.Name = accessor.GetName()
		return forbid(id, info, "a node may only write the object with its own name")
	}
	reason, err := node.checkObject(old, obj, accessor)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if reason != "" {
		return forbid(id, info, reason)
	}
	return nil
}

// forbid is the 403 for what info asks for.
func forbid(id Identity, info requestInfo, reason string) *apierrors.StatusError {
	var message string
	if info.GVR.Resource == "" {
		message = fmt.Sprintf("User %q cannot %s path %q", id.User, info.Verb, info.Path)
	} else {
		name := info.GVR.Resource
		if info.Subresource != "" {
			name += "/" + info.Subresource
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
	return apierrors.NewForbidden(info.groupResource(), info.Name, errors.New(message))
}

// selects says whether the request's field selector pins the label to value.
func (i requestInfo) selects(label, value string) bool {
	selector, err := fields.ParseSelector(i.Query.Get("fieldSelector"))
	if err != nil {
		return false
	}
	got, ok := selector.RequiresExactMatch(label)
	return ok && got == value
}
