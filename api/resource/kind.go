package resource

import (
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/fsm"
)

// Kind is one kind of object that the API serves. Its functions are never nil
// unless their comment says so. They accept objects of the kind's own type
// only and panic on others: the caller decodes by the same kind.
type Kind struct {
	GVK      schema.GroupVersionKind
	Resource string // plural, lower case: "pods"
	Singular string
	// ShortNames and Categories are kubectl's ("po"; "all").
	ShortNames []string
	Categories []string
	Namespaced bool
	// Verbs in discovery's order (alphabetical).
	Verbs        []string
	Subresources []Subresource
	// Unserved maps subresources that Kubernetes has and this server lacks to the message for clients
	// that request them.
	Unserved map[string]string
	// ReadOnly is the message for clients that try to write a read-only kind. It is empty for writable
	// kinds.
	ReadOnly string

	// New and NewList return empty objects with apiVersion and kind set.
	New     func() runtime.Object
	NewList func() runtime.Object

	// HasStatus: the kind has a /status subresource, and writes to the main
	// resource keep the status.
	HasStatus bool
	// HasGeneration: metadata.generation counts the changes of the spec. A
	// deletion counts as one (see SetDeleted).
	HasGeneration bool
	// UnconditionalUpdate: an update without resourceVersion is accepted.
	UnconditionalUpdate bool
	// OrphansByDefault: a deletion without a propagation policy orphans the dependents, as in
	// Kubernetes for kinds that are older than the garbage collector.
	OrphansByDefault bool
	// CreateOnUpdate: a PUT of an absent object creates it.
	CreateOnUpdate bool
	// Scale is nil for kinds without a /scale subresource.
	Scale *Scale

	// Restore sets the fields that every object has and the stored form lacks. It is nil for most kinds.
	Restore func(obj runtime.Object)
	// Default fills what the client left out. It is idempotent.
	Default func(obj runtime.Object)
	// PrepareForCreate drops what a client may not set on creation (status),
	// sets the first generation and the server's own fields.
	PrepareForCreate func(obj runtime.Object)
	// PrepareForUpdate keeps from old what a write to the main resource may
	// not change (status, system metadata) and counts the generation.
	PrepareForUpdate func(new, old runtime.Object)
	// PrepareForStatusUpdate makes new equal to old but for the status, the
	// managed fields and annotations that come with them. It is nil without HasStatus.
	PrepareForStatusUpdate func(new, old runtime.Object)

	// Validate checks an object about to be created; ValidateUpdate checks a new version against the
	// old one, immutable fields included. It ratchets: errors that the old version also has are
	// returned as tolerated, so a stored object stays writable when rules get stricter.
	// ValidateStatusUpdate is nil without HasStatus.
	Validate             func(obj runtime.Object) field.ErrorList
	ValidateUpdate       func(new, old runtime.Object) (errs, tolerated field.ErrorList)
	ValidateStatusUpdate func(new, old runtime.Object) field.ErrorList
	// Warnings returns the warnings for a valid object, such as for ignored fields. Each begins with
	// the field's path.
	Warnings func(obj runtime.Object) []string
	// RecentFields returns the paths of the fields that are set, and that a server of wire.LastRelease would not honor.
	// It may be nil.
	RecentFields func(obj runtime.Object) []string

	// FieldLabels are the supported field selectors; Fields returns the value of each.
	// ParseFieldSelector rejects others. FieldAliases maps former names of labels to the present ones.
	FieldLabels  []string
	FieldAliases map[string]string
	Fields       func(obj runtime.Object) fields.Set

	// Columns and Row print the kind as a table; Row's cells match Columns.
	Columns []metav1.TableColumnDefinition
	Row     func(obj runtime.Object, now time.Time) []any

	// Deleting reports whether the object is terminating.
	Deleting func(obj runtime.Object) bool
	// GracePeriod returns the grace period of a deletion in seconds, given the requested one (nil if
	// there is none). 0 removes the object at once. It is nil for kinds that are always removed at
	// once.
	GracePeriod func(obj runtime.Object, requested *int64) int64

	// Definition is the CRD of a custom kind. Codec and FieldTypes, which says how server-side
	// apply merges, come from Decoder.CompleteWith. All are nil for built-in kinds.
	Definition *Definition
	Codec      Codec
	FieldTypes func() (managedfields.TypeConverter, error)

	custom    bool
	alternate *alternateVersion // nil for kinds that are stored as they are
}

// Subresource is an entry of discovery below a kind.
type Subresource struct {
	Name string // "status"
	// GVK of what is read or written through it.
	GVK   schema.GroupVersionKind
	Verbs []string
}

// Scale reads and writes the number of replicas of an object.
type Scale struct {
	Get func(obj runtime.Object) (*autoscalingv1.Scale, error)
	// Set changes spec.replicas of obj.
	Set func(obj runtime.Object, replicas int32)
	// ReplicasPath is the field that Set changes in a custom object; nil for built-in kinds.
	ReplicasPath []string
}

// Path is the field that Set changes.
func (s *Scale) Path() []string {
	if s.ReplicasPath == nil {
		return []string{"spec", "replicas"}
	}
	return s.ReplicasPath
}

// GroupResource returns the name of the kind in keys: "pods",
// "deployments.apps".
func (k *Kind) GroupResource() string {
	if k.alternate != nil {
		return k.alternate.storage.GroupResource()
	}
	return schema.GroupResource{Group: k.GVK.Group, Resource: k.Resource}.String()
}

// GVR returns group, version and resource.
func (k *Kind) GVR() schema.GroupVersionResource {
	return k.GVK.GroupVersion().WithResource(k.Resource)
}

// Key returns the key of an object in the store. A cluster-scoped kind ignores
// the namespace.
func (k *Kind) Key(namespace, name string) fsm.Key {
	if !k.Namespaced {
		namespace = ""
	}
	return fsm.Key{Resource: k.GroupResource(), Namespace: namespace, Name: name}
}

// Subresource returns the subresource of that name, or nil.
func (k *Kind) Subresource(name string) *Subresource {
	for i := range k.Subresources {
		if k.Subresources[i].Name == name {
			return &k.Subresources[i]
		}
	}
	return nil
}

// Supports reports whether the kind has the verb.
func (k *Kind) Supports(verb string) bool {
	for _, v := range k.Verbs {
		if v == verb {
			return true
		}
	}
	return false
}
