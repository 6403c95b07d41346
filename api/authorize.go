package api

import (
	"errors"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/rbac"
	"github.com/shepherd-project/shepherd/fsm"
)

// nodeLeaseNamespace holds the nodes' leases, for Kubernetes clients.
const nodeLeaseNamespace = "kube-node-lease"

// authorize says whether the identity may do what info asks for, in the state
// of view: nil, or 403 with upstream's sentence. A write that it allows needs
// authorizeObject besides, once its body is known.
//
// The administrator may do everything and an agent what concerns its node, its pods
// and what these refer to, whatever roles are bound to them. Everybody else may do what a
// Role or a ClusterRole allows. It judges by info.GVR and info.Path, so that it can also
// answer reviews.
func (s *Server) authorize(view *fsm.View, id Identity, info requestInfo) error {
	switch {
	case id.isAdmin():
		return nil
	case id.Node != "":
		return s.authorizeAgent(view, id, info)
	}
	allowed, err := s.allows(id, info)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if !allowed {
		return forbid(id, info, "")
	}
	return nil
}

// allows says whether a role allows a user what info asks for.
func (s *Server) allows(id Identity, info requestInfo) (bool, error) {
	namespace, request := info.right()
	index, err := s.rights.In(namespace)
	return err == nil && index.Allows(id.rbacUser(), request), err
}

func (s *Server) authorizeAgent(view *fsm.View, id Identity, info requestInfo) error {
	if err := s.checkNodeKey(view, id); err != nil {
		return err
	}
	rules := agentRules{view: view, index: s.cfg.Index, decoder: s.decoder, node: id.Node, info: info}
	allowed, reason, err := rules.check()
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if !allowed {
		return forbid(id, info, reason)
	}
	return nil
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
func (s *Server) authorizeObject(view *fsm.View, id Identity, info requestInfo, old, obj runtime.Object) error {
	switch {
	case id.isAdmin():
		return nil
	case id.Node == "":
		return s.checkGrant(view, id, info, old, obj)
	}
	accessor, err := meta.Accessor(obj)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	switch info.groupResource().String() {
	case "nodes", "leases.coordination.k8s.io", "csinodes.storage.k8s.io":
		if accessor.GetName() != id.Node {
			info.Name = accessor.GetName()
			return forbid(id, info, "a node may only write the object with its own name")
		}
	}
	if volume, ok := obj.(*corev1.PersistentVolume); ok {
		if !givesUpData(old, volume) {
			return forbid(id, info, "a node may only confirm that the data of a deleted volume was removed")
		}
		return nil
	}
	if reason := forbiddenTies(old, accessor, id.Node); reason != "" {
		return forbid(id, info, reason)
	}
	if before, ok := old.(*corev1.Pod); ok && !maps.Equal(before.Annotations, accessor.GetAnnotations()) {
		return forbid(id, info, "a node may only write the status of its pods")
	}
	if before, ok := old.(*corev1.PersistentVolumeClaim); ok && !onlyExpands(before, obj.(*corev1.PersistentVolumeClaim)) {
		return forbid(id, info, "a node may only report the expansion of a claim: status.capacity, conditions and allocatedResourceStatuses")
	}
	if node, ok := obj.(*corev1.Node); ok {
		before, _ := old.(*corev1.Node)
		topology, err := topologyLabels(s.decoder, view, id.Node)
		if err != nil {
			return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
		}
		reason := forbiddenInNode(before, node, topology)
		if reason == "" {
			reason = s.forbiddenKey(before, node)
		}
		if reason != "" {
			return forbid(id, info, reason)
		}
	}
	if event, ok := obj.(*corev1.Event); ok {
		rules := agentRules{view: view, index: s.cfg.Index, decoder: s.decoder, node: id.Node, info: info}
		reason, err := rules.forbiddenInEvent(event)
		if err != nil {
			return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
		}
		if reason != "" {
			return forbid(id, info, reason)
		}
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
