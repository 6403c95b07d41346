package admission

import (
	"context"
	"reflect"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/managedfields"
	kube "k8s.io/apiserver/pkg/admission"

	"github.com/shepherd-project/shepherd/api/resource"
)

var builtinVersions = sync.OnceValue(func() map[*resource.Kind][]*resource.Kind {
	all := map[*resource.Kind][]*resource.Kind{}
	for _, k := range resource.Served() {
		all[k] = slices.DeleteFunc(slices.Clone(resource.Served()), func(o *resource.Kind) bool { return o.GroupResource() != k.GroupResource() })
	}
	return all
})

// versionsOf returns the kinds that serve the same objects, for matchPolicy Equivalent.
func versionsOf(k *resource.Kind) []*resource.Kind {
	all := builtinVersions()[k]
	if k.Definition != nil {
		all = k.Definition.Kinds
	}
	if !slices.Contains(all, k) {
		all = append(slices.Clip(all), k)
	}
	return all
}

// objects is the scheme of one kind as Kubernetes' admission plugins need it. They see custom
// objects as unstructured ones: CEL reads any other type by reflection.
type objects struct {
	resource.Types
	kind       *resource.Kind
	fieldTypes func() (managedfields.TypeConverter, error)
}

func (o objects) interfaces() kube.ObjectInterfaces {
	return &kube.RuntimeObjectInterfaces{ObjectCreater: o, ObjectTyper: o, ObjectDefaulter: o, ObjectConvertor: o, EquivalentResourceMapper: o}
}

// expose returns a copy of obj for the plugins, with its apiVersion and kind set.
func expose(obj runtime.Object, gvk schema.GroupVersionKind) (runtime.Object, error) {
	if obj == nil {
		return nil, nil
	}
	obj = obj.DeepCopyObject()
	obj.GetObjectKind().SetGroupVersionKind(gvk)
	if custom, ok := obj.(*resource.Custom); ok {
		fields, err := custom.Fields()
		return &unstructured.Unstructured{Object: fields}, err
	}
	return obj, nil
}

// typed is the inverse of expose.
func (o objects) typed(obj runtime.Object) (runtime.Object, error) {
	u, ok := obj.(*unstructured.Unstructured)
	if !ok {
		return obj, nil
	}
	data, err := u.MarshalJSON()
	if err != nil {
		return nil, err
	}
	if obj, err = o.Types.New(u.GroupVersionKind()); err != nil {
		return nil, err
	}
	return obj, json.Unmarshal(data, obj)
}

// assign overwrites an object with one of the same type.
func assign(to, from runtime.Object) { reflect.ValueOf(to).Elem().Set(reflect.ValueOf(from).Elem()) }

func gvkOf(obj runtime.Object) schema.GroupVersionKind { return obj.GetObjectKind().GroupVersionKind() }

func (o objects) New(gvk schema.GroupVersionKind) (runtime.Object, error) {
	obj, err := o.Types.New(gvk)
	if err != nil {
		return nil, err
	}
	return expose(obj, gvk)
}

// Default leaves an object that cannot be decoded as it is: Convert follows, and reports that.
func (o objects) Default(obj runtime.Object) {
	if typed, err := o.typed(obj); err == nil {
		o.Types.Default(typed)
		if typed, err = expose(typed, gvkOf(obj)); err == nil {
			assign(obj, typed)
		}
	}
}

func (o objects) Convert(in, out, _ any) error {
	to := out.(runtime.Object)
	from, err := o.typed(in.(runtime.Object))
	if err != nil {
		return err
	}
	if gvkOf(from) != gvkOf(to) {
		converted, err := o.Types.New(gvkOf(to))
		if err == nil {
			err = o.Types.Convert(from, converted, nil)
		}
		if from = converted; err != nil {
			return err
		}
	}
	if from, err = expose(from, gvkOf(to)); err == nil {
		assign(to, from)
	}
	return err
}

// ConvertToVersion is called to type the result of a policy's patch. That keeps its version, for
// the policy's next patch.
func (o objects) ConvertToVersion(in runtime.Object, _ runtime.GroupVersioner) (runtime.Object, error) {
	return o.typed(in)
}

func (o objects) EquivalentResourcesFor(_ schema.GroupVersionResource, subresource string) (all []schema.GroupVersionResource) {
	for _, k := range versionsOf(o.kind) {
		if subresource == "" || k.Subresource(subresource) != nil {
			all = append(all, k.GVR())
		}
	}
	return all
}

func (o objects) KindFor(gvr schema.GroupVersionResource, subresource string) schema.GroupVersionKind {
	for _, k := range versionsOf(o.kind) {
		if k.GVR() != gvr {
			continue
		}
		if sub := k.Subresource(subresource); sub != nil {
			return sub.GVK
		}
		return k.GVK
	}
	return schema.GroupVersionKind{}
}

// GetTypeConverter says how apply configurations merge. Without one, the plugin fails the request.
func (o objects) GetTypeConverter(gvk schema.GroupVersionKind) managedfields.TypeConverter {
	load := o.fieldTypes
	for _, k := range versionsOf(o.kind) {
		if k.GVK == gvk && k.FieldTypes != nil {
			load = k.FieldTypes
		}
	}
	if load != nil {
		if types, err := load(); err == nil {
			return types
		}
	}
	return nil
}

// Run has no cache to maintain.
func (objects) Run(context.Context) {}
