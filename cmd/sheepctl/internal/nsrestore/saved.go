package nsrestore

import (
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/members"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	namespaces   = "namespaces"
	claims       = "persistentvolumeclaims"
	volumes      = "persistentvolumes"
	services     = "services"
	statefulSets = "statefulsets.apps"
)

// object is an object of the backup.
type object struct {
	*unstructured.Unstructured
	resource string // such as "deployments.apps"
}

func (o *object) String() string { return strings.ToLower(o.GetKind()) + "/" + o.GetName() }

func (o *object) key() fsm.Key {
	return fsm.Key{Resource: o.resource, Namespace: o.GetNamespace(), Name: o.GetName()}
}

func (o *object) gvr() schema.GroupVersionResource {
	return schema.ParseGroupResource(o.resource).WithVersion(o.GroupVersionKind().Version)
}

func (o *object) isCustom() bool { return resource.ByGroupResource(o.resource) == nil }

func (o *object) isOwnedBy(owner *object) bool {
	return slices.ContainsFunc(o.GetOwnerReferences(), func(ref metav1.OwnerReference) bool { return ref.UID == owner.GetUID() })
}

// matches takes KIND or KIND/NAME.
func (o *object) matches(selector string) bool {
	kind, name, named := strings.Cut(selector, "/")
	singular := strings.ToLower(o.GetKind())
	spellings := []string{o.resource, o.gvr().Resource, singular, singular + "." + o.gvr().Group}
	if builtin := resource.ByGroupResource(o.resource); builtin != nil {
		spellings = append(spellings, builtin.ShortNames...)
	}
	return slices.Contains(spellings, strings.ToLower(kind)) && (!named || name == o.GetName())
}

// text returns a string field, or "".
func text(u *unstructured.Unstructured, path ...string) string {
	value, _, _ := unstructured.NestedString(u.Object, path...) // another type is no text either
	return value
}

// number returns an integer field, or 0.
func number(u *unstructured.Unstructured, path ...string) int64 {
	value, _, _ := unstructured.NestedInt64(u.Object, path...) // another type is no number either
	return value
}

// Saved is one namespace in one backup.
type Saved struct {
	// Name is how the user can name the backup again.
	Name   string
	header backup.Header
	// identify is backup.Backup.IdentifyVolumeBackups, or nil.
	identify func([]volumebackup.Backup) error
	// last is nil unless this is the last state of a deleted namespace.
	last *lastState

	namespace *object
	objects   []*object             // those in the namespace
	outside   []*object             // cluster-wide objects that own them, or belong to their Helm releases
	byUID     map[types.UID]*object // all of the above
	pods      []corev1.Pod
	sets      []*members.Set
	volumes   map[string]*corev1.PersistentVolume
	images    imported.Catalog
	only      []string
	neededBy  map[*object]*object // the objects that come with those in only
}

// Read returns nil if the backup lacks the namespace, or was made during its deletion.
func Read(b *backup.Backup, name, namespace string) (*Saved, error) {
	if b.Newer != nil {
		return nil, b.Newer
	}
	view := b.Store.View()
	if stored := view.Get(fsm.Key{Resource: namespaces, Name: namespace}); stored == nil || stored.Deleting {
		return nil, nil
	}
	s := &Saved{Name: name, header: b.Header, identify: b.IdentifyVolumeBackups}
	return s, s.read(namespace, view.All())
}

func (s *Saved) read(namespace string, objects iter.Seq[*fsm.Object]) error {
	var all []*object
	var images imported.Catalog
	for stored := range objects {
		var o *object
		var err error
		switch foreign := stored.Key.Namespace != "" && stored.Key.Namespace != namespace; {
		case stored.Key == fsm.Key{Resource: imported.Resource, Name: namespace}:
			images, err = imported.DecodeCatalog(stored.Data)
		case !foreign && !stored.Key.Internal() && stored.Key.Resource != "events":
			o, err = decode(stored)
			all = append(all, o)
		}
		if err != nil {
			return fmt.Errorf("read %s in backup %s: %w", stored.Key, s.Name, err)
		}
	}
	if err := s.index(namespace, all); err != nil {
		return err
	}
	// Any other catalog is that of an earlier tenant of the name.
	predecessor := s.namespace.GetAnnotations()[volumebackup.AnnotationRestoredFrom]
	if images.UID == string(s.namespace.GetUID()) || predecessor == "namespace/"+images.UID {
		s.images = images
	}
	return nil
}

func decode(stored *fsm.Object) (*object, error) {
	typed, err := resource.Decode(stored)
	if err != nil {
		return nil, err
	}
	encoded, err := json.Marshal(typed)
	if err != nil {
		return nil, err
	}
	o := &object{Unstructured: &unstructured.Unstructured{}, resource: stored.Key.Resource}
	return o, o.UnmarshalJSON(encoded)
}

func (s *Saved) index(namespace string, all []*object) error {
	s.objects, s.outside, s.pods = nil, nil, nil
	s.byUID = map[types.UID]*object{}
	s.volumes = map[string]*corev1.PersistentVolume{}
	owners := map[types.UID]bool{}
	for _, o := range all {
		for _, ref := range o.GetOwnerReferences() {
			owners[ref.UID] = owners[ref.UID] || o.GetNamespace() == namespace
		}
	}
	for _, o := range all {
		if err := s.keepTyped(o); err != nil {
			return fmt.Errorf("read %s in backup %s: %w", o, s.Name, err)
		}
		switch {
		case o.GetNamespace() == namespace:
			s.objects = append(s.objects, o)
		case o.resource == namespaces && o.GetName() == namespace:
			s.namespace = o
		case owners[o.GetUID()], o.GetAnnotations()[helmNamespace] == namespace:
			s.outside = append(s.outside, o)
		default:
			continue
		}
		s.byUID[o.GetUID()] = o
	}
	slices.SortStableFunc(s.objects, func(a, b *object) int { return int(stageOf(a) - stageOf(b)) })
	s.sets = s.findSets()
	return nil
}

func (s *Saved) keepTyped(o *object) error {
	switch o.resource {
	case "pods":
		s.pods = append(s.pods, corev1.Pod{})
		return runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &s.pods[len(s.pods)-1])
	case volumes:
		s.volumes[o.GetName()] = &corev1.PersistentVolume{}
		return runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, s.volumes[o.GetName()])
	}
	return nil
}

// narrow limits all work to some objects. It returns a selector that matches none, or "".
func (s *Saved) narrow(only []string) (unmatched string) {
	s.only = only
	s.neededBy = s.findNeeds()
	for _, selector := range only {
		matches := func(o *object) bool { return o.matches(selector) && o.GetDeletionTimestamp() == nil }
		if !matches(s.namespace) && !slices.ContainsFunc(s.objects, matches) {
			return selector
		}
	}
	return ""
}

// names reports whether the request itself is for an object.
func (s *Saved) names(o *object) bool {
	return len(s.only) == 0 || slices.ContainsFunc(s.only, o.matches)
}

func (s *Saved) selects(o *object) bool { return s.names(o) || s.neededBy[o] != nil }

func (s *Saved) String() string {
	if s.last != nil {
		return fmt.Sprintf("its last state, at its deletion of %s (%s)", stamp(s.header.Created), s.Name)
	}
	return fmt.Sprintf("the backup of %s (%s)", stamp(s.header.Created), s.Name)
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }
