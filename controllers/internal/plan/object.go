package plan

import (
	"bytes"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Object is what all typed objects have in common.
type Object interface {
	runtime.Object
	metav1.Object
}

// KeyOf returns the key of an object of a known kind.
func KeyOf(obj Object) fsm.Key {
	k := resource.ForObject(obj)
	if k == nil {
		return fsm.Key{} // the store rejects it as malformed; CreateOp and UpdateOp report the error before that
	}
	return k.Key(obj.GetNamespace(), obj.GetName())
}

// SameBytes reports whether two values would be stored alike. It is many times faster than a
// comparison by reflection, but tells equal quantities apart that are written differently.
func SameBytes[T interface {
	DeepCopy() T
	Marshal() ([]byte, error)
}](a, b T) bool {
	first, errFirst := a.DeepCopy().Marshal() // Marshal caches text in quantities, and the values may be shared
	second, errSecond := b.DeepCopy().Marshal()
	return errFirst == nil && errSecond == nil && bytes.Equal(first, second)
}

// PrepareForCreate fills in what a new object needs: defaults, UID, times, the first generation.
func (w *World) PrepareForCreate(obj Object) {
	k := resource.ForObject(obj)
	if k == nil {
		return // CreateOp reports it
	}
	k.Default(obj)
	resource.SetCreated(obj, resource.NewUID(w.Rand), w.Now)
	k.PrepareForCreate(obj)
}

// BumpGeneration raises the object's generation, for kinds that have one, because its content
// has changed.
func BumpGeneration(obj Object) {
	if k := resource.ForObject(obj); k != nil && k.HasGeneration {
		obj.SetGeneration(obj.GetGeneration() + 1)
	}
}

// ObjectError adds the object's name to an error.
func ObjectError(obj Object, err error) error {
	return fmt.Errorf("%s: %w", KeyOf(obj), err)
}

// HasFinalizer reports whether the object has that finalizer.
func HasFinalizer(obj Object, name string) bool { return slices.Contains(obj.GetFinalizers(), name) }

// ControllerOf returns the reference to the object's controller, or nil.
func ControllerOf(obj metav1.Object) *metav1.OwnerReference { return metav1.GetControllerOfNoCopy(obj) }

// SetController adds a controller reference.
func SetController(obj metav1.Object, owner Object) {
	yes := true
	ref := OwnerReference(owner)
	ref.Controller, ref.BlockOwnerDeletion = &yes, &yes
	obj.SetOwnerReferences(append(obj.GetOwnerReferences(), ref))
}

// OwnerReference returns a reference to an owner, without the controller flag.
func OwnerReference(owner Object) metav1.OwnerReference {
	ref := metav1.OwnerReference{Name: owner.GetName(), UID: owner.GetUID()}
	if k := resource.ForObject(owner); k != nil {
		ref.APIVersion, ref.Kind = k.GVK.ToAPIVersionAndKind()
	}
	return ref
}

// RemoveOwner removes all references to an owner.
func RemoveOwner(obj metav1.Object, owner types.UID) {
	var rest []metav1.OwnerReference
	for _, ref := range obj.GetOwnerReferences() {
		if ref.UID != owner {
			rest = append(rest, ref)
		}
	}
	obj.SetOwnerReferences(rest)
}
