package request

import (
	"net/url"
	"slices"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/rbac"
	"github.com/shepherd-project/shepherd/api/resource"
)

// NodeLeaseNamespace holds the nodes' leases, for Kubernetes clients.
const NodeLeaseNamespace = "kube-node-lease"

// Info says what one request asks for. Kind is nil for a path that
// names no stored resource (discovery, health, virtual resources).
type Info struct {
	Verb        string // get, list, watch, create, update, patch, delete, deletecollection; else the method in lower case
	Kind        *resource.Kind
	GVR         schema.GroupVersionResource // as asked, also without a Kind
	Namespace   string
	Name        string
	Subresource string
	Path        string     // as asked
	Query       url.Values // never nil
	// Extension is set for a request that an extension API server handles. It has no Kind.
	Extension bool
	// ExtensionLong marks a long-running request among those.
	ExtensionLong bool
}

func IsRead(verb string) bool { return verb == "get" || verb == "list" || verb == "watch" }

// RBACAttributes is what the request asks for as rules say it, and in which namespace. One of a
// collection that selects an object by its name is about that object, and a namespace
// belongs to itself.
func (i Info) RBACAttributes() (namespace string, r rbac.Request) {
	if i.GVR.Resource == "" {
		return "", rbac.Request{Verb: i.Verb, Path: i.Path}
	}
	r = rbac.Request{Verb: i.Verb, Group: i.GVR.Group, Resource: i.GVR.Resource, Subresource: i.Subresource, Name: i.Name}
	if r.Name == "" && (i.Verb == "list" || i.Verb == "watch") && i.Query.Get("fieldSelector") != "" {
		if selector, err := fields.ParseSelector(i.Query.Get("fieldSelector")); err == nil {
			r.Name, _ = selector.RequiresExactMatch("metadata.name")
		}
	}
	if i.GroupResource().String() == "namespaces" && i.Namespace == "" {
		return r.Name, r
	}
	return i.Namespace, r
}

// Selects says whether the request's field selector pins the label to value.
func (i Info) Selects(label, value string) bool {
	selector, err := fields.ParseSelector(i.Query.Get("fieldSelector"))
	if err != nil {
		return false
	}
	got, ok := selector.RequiresExactMatch(label)
	return ok && got == value
}

// IsTunneled says whether the response is streamed from an agent or an extension.
func (i Info) IsTunneled() bool {
	return i.Extension || i.IsLongRunning() && !i.IsWatch()
}

// IsImageImport says whether the request is for nodes/NAME/images. It is not a subresource of
// Kubernetes and has no kind, so discovery does not list it.
func (i Info) IsImageImport() bool {
	return i.IsResource() && i.GVR.Group == "" && i.Kind.Resource == "nodes" && i.Subresource == "images"
}

// IsPodStream says whether the request is for the streams of a running pod.
func (i Info) IsPodStream() bool {
	return i.IsResource() && i.Kind.Resource == "pods" && slices.Contains([]string{"exec", "attach", "portforward"}, i.Subresource)
}

// IsProxy says whether the request is meant for a program behind this server.
func (i Info) IsProxy() bool { return i.IsResource() && i.Subresource == "proxy" }

// IsResource says whether the request names a stored resource.
func (i Info) IsResource() bool { return i.Kind != nil }

func (i Info) IsWatch() bool { return i.IsResource() && i.Verb == "watch" }

func (i Info) IsLogs() bool {
	return i.IsResource() && i.Kind.Resource == "pods" && i.Subresource == "log"
}

// IsLongRunning says whether the request may go on for as long as the client wants.
func (i Info) IsLongRunning() bool {
	return i.IsWatch() || i.IsLogs() || i.IsPodStream() || i.IsProxy() || i.IsImageImport() || i.ExtensionLong
}

// GroupResource is the resource as errors name it.
func (i Info) GroupResource() schema.GroupResource { return i.GVR.GroupResource() }

// IsTokenRequest says whether the request asks for a token of a service account.
func (i Info) IsTokenRequest() bool {
	return i.IsResource() && i.Kind.Resource == "serviceaccounts" && i.Subresource == "token"
}

// IsUsage says whether agents measure what the request asks for.
func (i Info) IsUsage() bool {
	return i.Kind == resource.NodeMetrics || i.Kind == resource.PodMetrics
}

// RenewsNodeLease says whether a write, if it succeeds, tells that a node is alive. The
// cluster's own agents say so in another way. Nodes that other programs run, such as a
// virtual kubelet, renew a lease as in Kubernetes.
func (i Info) RenewsNodeLease() bool {
	return i.Kind != nil && i.Kind.Definition == nil && i.Kind.Resource == "leases" && i.Namespace == NodeLeaseNamespace && i.Name != "" &&
		(i.Verb == "update" || i.Verb == "patch") && !i.Query.Has("dryRun")
}
