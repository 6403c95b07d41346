package resource

import (
	"fmt"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Types is what Kubernetes' libraries need of a runtime.Scheme.
type Types interface {
	runtime.ObjectCreater
	runtime.ObjectTyper
	runtime.ObjectConvertor
	runtime.ObjectDefaulter
}

// Scheme returns the package's Scheme, extended for a custom kind by its versions.
func (k *Kind) Scheme() Types {
	if k.custom {
		return customScheme{Scheme, k}
	}
	return Scheme
}

type customScheme struct {
	*runtime.Scheme
	kind *Kind
}

func (s customScheme) version(gvk schema.GroupVersionKind) *Kind {
	switch k := s.kind; {
	case gvk == k.GVK:
		return k
	case gvk.GroupKind() == k.GVK.GroupKind() && k.Definition != nil:
		return k.Definition.Version(gvk.Version)
	}
	return nil
}

// New implements runtime.ObjectCreater.
func (s customScheme) New(gvk schema.GroupVersionKind) (runtime.Object, error) {
	if k := s.version(gvk); k != nil {
		return k.New(), nil
	}
	return s.Scheme.New(gvk)
}

// Recognizes implements runtime.ObjectTyper.
func (s customScheme) Recognizes(gvk schema.GroupVersionKind) bool {
	return s.version(gvk) != nil || s.Scheme.Recognizes(gvk)
}

// ObjectKinds implements runtime.ObjectTyper.
func (s customScheme) ObjectKinds(obj runtime.Object) ([]schema.GroupVersionKind, bool, error) {
	if c, ok := obj.(*Custom); ok {
		return []schema.GroupVersionKind{c.GroupVersionKind()}, false, nil
	}
	return s.Scheme.ObjectKinds(obj)
}

// Default implements runtime.ObjectDefaulter.
func (s customScheme) Default(obj runtime.Object) {
	if c, ok := obj.(*Custom); !ok {
		s.Scheme.Default(obj)
	} else if k := s.version(c.GroupVersionKind()); k != nil {
		k.Default(c)
	}
}

// Convert implements runtime.ObjectConvertor.
func (s customScheme) Convert(in, out, context any) error {
	from, isObject := in.(runtime.Object)
	to, isCustom := out.(*Custom)
	if !isObject || !isCustom {
		return s.Scheme.Convert(in, out, context)
	}
	converted, err := s.convert(from.DeepCopyObject(), to.GroupVersionKind())
	if err == nil {
		to.ObjectMeta, to.Content = converted.ObjectMeta, converted.Content
	}
	return err
}

// ConvertToVersion implements runtime.ObjectConvertor. The result may share everything with in.
func (s customScheme) ConvertToVersion(in runtime.Object, target runtime.GroupVersioner) (runtime.Object, error) {
	from := in.GetObjectKind().GroupVersionKind()
	to, ok := target.KindForGroupVersionKinds([]schema.GroupVersionKind{from})
	if !ok || s.version(from) == nil {
		return s.Scheme.ConvertToVersion(in, target)
	}
	converted, err := s.convert(in, to)
	if err != nil {
		return nil, err
	}
	return converted, nil
}

func (s customScheme) convert(in runtime.Object, to schema.GroupVersionKind) (*Custom, error) {
	source, target := s.version(in.GetObjectKind().GroupVersionKind()), s.version(to)
	if source == nil || target == nil || target != source && target.Codec == nil {
		return nil, runtime.NewNotRegisteredErrForKind(s.kind.GroupResource(), to)
	}
	var c *Custom
	switch in := in.(type) {
	case *Custom:
		c = in
	case *unstructured.Unstructured:
		// Through JSON: the libraries leave Go types in it that decoding never yields.
		data, err := in.MarshalJSON()
		if c = source.New().(*Custom); err == nil {
			err = c.UnmarshalJSON(data)
		}
		if err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("cannot convert %T to %s", in, to)
	}
	if target == source {
		return c, nil
	}
	return target.Codec.Convert(c)
}
