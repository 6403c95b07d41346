package resource

import (
	"fmt"
	"reflect"

	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/shepherd-project/shepherd/fsm"
)

// view is how a kind shows objects that are stored as another kind: Kubernetes serves
// some of them in two API groups.
type view struct {
	of *Kind
	// show and store turn an object of one kind into one of the other and lose nothing.
	// They may share parts of it.
	show  func(stored runtime.Object) runtime.Object
	store func(shown runtime.Object) runtime.Object
}

// Show returns a stored object as the kind shows it: for nearly all kinds as it is. The
// result has another key, by which caches tell the two apart; it is not for the store.
func (k *Kind) Show(o *fsm.Object) (*fsm.Object, error) {
	if k.Codec != nil && o != nil {
		shown, err := k.Codec.Show([]*fsm.Object{o})
		if err != nil {
			return nil, err
		}
		return shown[0], nil
	}
	if k.view == nil || o == nil {
		return o, nil
	}
	obj, err := Decode(o)
	if err != nil {
		return nil, err
	}
	shown := *o
	shown.Key.Resource = k.GVK.GroupVersion().String() + "/" + k.Resource
	if shown.Data, err = encodeAs(k, k.view.show(obj)); err != nil {
		return nil, fmt.Errorf("show %s: %w", o.Key, err)
	}
	return &shown, nil
}

// addConversions lets the scheme turn one form into the other. Server-side apply does that
// to find out what those own who applied in the form that the request is not about.
func (v *view) addConversions(s *runtime.Scheme, k *Kind) {
	add := func(from, to *Kind, convert func(runtime.Object) runtime.Object) {
		utilruntime.Must(s.AddConversionFunc(from.New(), to.New(), func(in, out any, _ conversion.Scope) error {
			reflect.ValueOf(out).Elem().Set(reflect.ValueOf(convert(in.(runtime.Object))).Elem())
			return nil
		}))
	}
	add(v.of, k, v.show)
	add(k, v.of, v.store)
}

// ShowsStored reports whether Show returns every object as it is.
func (k *Kind) ShowsStored() bool { return k.Codec == nil && k.view == nil }
