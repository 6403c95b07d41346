package resource

import (
	"fmt"
	"reflect"

	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/shepherd-project/shepherd/fsm"
)

// alternateVersion converts between a served kind and the kind that stores its objects. Kubernetes
// serves some objects in two API groups or versions.
type alternateVersion struct {
	storage *Kind
	// fromStorage and toStorage convert without loss. The result may share memory with the argument.
	fromStorage func(stored runtime.Object) runtime.Object
	toStorage   func(converted runtime.Object) runtime.Object
}

// Show converts a stored object to the kind's version. For nearly all kinds it returns o. A converted
// object has another key, so that caches tell the two apart; it must not be stored.
func (k *Kind) Show(o *fsm.Object) (*fsm.Object, error) {
	if k.Codec != nil && o != nil {
		converted, err := k.Codec.Show([]*fsm.Object{o})
		if err != nil {
			return nil, err
		}
		return converted[0], nil
	}
	if k.alternate == nil || o == nil {
		return o, nil
	}
	obj, err := Decode(o)
	if err != nil {
		return nil, err
	}
	converted := *o
	converted.Key.Resource = k.GVK.GroupVersion().String() + "/" + k.Resource
	if converted.Data, err = encodeAs(k, k.alternate.fromStorage(obj)); err != nil {
		return nil, fmt.Errorf("show %s: %w", o.Key, err)
	}
	return &converted, nil
}

// addConversions registers both conversions with the scheme. Server-side apply needs them for field
// managers that applied in the other version.
func (v *alternateVersion) addConversions(s *runtime.Scheme, k *Kind) {
	add := func(from, to *Kind, convert func(runtime.Object) runtime.Object) {
		utilruntime.Must(s.AddConversionFunc(from.New(), to.New(), func(in, out any, _ conversion.Scope) error {
			reflect.ValueOf(out).Elem().Set(reflect.ValueOf(convert(in.(runtime.Object))).Elem())
			return nil
		}))
	}
	add(v.storage, k, v.fromStorage)
	add(k, v.storage, v.toStorage)
}

// ShowsStored reports whether Show returns every object as it is.
func (k *Kind) ShowsStored() bool { return k.Codec == nil && k.alternate == nil }
