package fieldsupport

import (
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// finding is a field that is set and has no effect.
type finding struct {
	path  string
	rule  *rule
	value any
}

// shape lists the fields of a type that have to be looked at: those that may be ignored
// or refused, and those with such fields below them.
type shape []shapeField

type shapeField struct {
	name  string
	index []int
	rules []*rule
	inner shape
}

// shapeOf prepares a type and all below it.
func shapeOf(t reflect.Type) shape {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	rules, known := effects[t]
	if !known {
		return nil
	}
	var out shape
	for _, f := range jsonFields(t) {
		s := shapeField{name: f.name, index: f.index}
		settled := false // whatever is below it
		for i := range rules {
			r := &rules[i]
			if slices.Contains(r.fields, f.name) && r.effect >= ignored {
				s.rules = append(s.rules, r)
				settled = settled || r.values == nil
			}
		}
		if !settled {
			s.inner = shapeOf(f.typ)
		}
		if s.rules != nil || s.inner != nil {
			out = append(out, s)
		}
	}
	return out
}

// jsonField is a field under its name in manifests. Those of embedded structs
// without a name count as the type's own.
type jsonField struct {
	name  string
	index []int
	typ   reflect.Type
}

func jsonFields(t reflect.Type) []jsonField {
	var out []jsonField
	for i := range t.NumField() {
		f := t.Field(i)
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			out = append(out, jsonField{name, f.Index, f.Type})
			continue
		}
		for _, inner := range jsonFields(f.Type) {
			inner.index = append([]int{i}, inner.index...)
			out = append(out, inner)
		}
	}
	return out
}

// find lists what is set in vain in a struct.
func (s shape) find(v reflect.Value) []finding {
	var out []finding
	for i := range s {
		f := &s[i]
		value := v.FieldByIndex(f.index)
		if leftOut(value) {
			continue
		}
		for _, r := range f.rules {
			out = append(out, r.find(f.name, value)...)
		}
		if f.inner != nil {
			out = append(out, f.inner.findBelow(f.name, value)...)
		}
	}
	return out
}

// findBelow looks into the struct of that name, or into each struct of a list. Paths are
// put together only for what is found, since most objects have nothing to find.
func (s shape) findBelow(name string, v reflect.Value) []finding {
	var out []finding
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			for _, f := range s.find(v.Index(i)) {
				f.path = fmt.Sprintf("%s[%d].%s", name, i, f.path)
				out = append(out, f)
			}
		}
		return out
	case reflect.Pointer:
		v = v.Elem()
	}
	for _, f := range s.find(v) {
		f.path = name + "." + f.path
		out = append(out, f)
	}
	return out
}

// find applies a rule to a field that is set.
func (r *rule) find(name string, v reflect.Value) []finding {
	if v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	switch {
	case len(r.usual) > 0 && slices.Contains(r.usual, fmt.Sprint(v.Interface())):
	case len(r.values) == 0:
		return []finding{{name, r, v.Interface()}}
	case v.Kind() == reflect.Map:
		var out []finding
		for _, key := range v.MapKeys() {
			if r.matches(key) {
				out = append(out, finding{fmt.Sprintf("%s[%s]", name, key), r, v.MapIndex(key).Interface()})
			}
		}
		slices.SortFunc(out, func(a, b finding) int { return strings.Compare(a.path, b.path) })
		return out
	case r.matches(v):
		return []finding{{name, r, v.Interface()}}
	}
	return nil
}

func (r *rule) matches(v reflect.Value) bool {
	text := fmt.Sprint(v.Interface())
	return slices.ContainsFunc(r.values, func(pattern string) bool {
		ok, err := path.Match(pattern, text)
		return ok && err == nil
	})
}

// leftOut says whether a field is as good as left out: templates of charts leave
// empty strings, lists and objects behind.
func leftOut(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer:
		return v.IsNil() || v.Elem().Kind() == reflect.String && v.Elem().Len() == 0
	}
	return v.IsZero()
}

// FieldsInVain returns the function that looks at an object's spec, or at all of an object without
// one, and lists what is refused of it, and the warnings for what is ignored. The object is
// only read.
func FieldsInVain[T any]() func(obj T) (field.ErrorList, []string) {
	whole := reflect.TypeFor[T]().Elem()
	spec, hasSpec := whole.FieldByName("Spec")
	s := shapeOf(whole)
	if hasSpec {
		s = shapeOf(spec.Type)
	}
	if s == nil {
		return func(T) (field.ErrorList, []string) { return nil, nil }
	}
	find := func(obj reflect.Value) []finding {
		if hasSpec {
			return s.findBelow("spec", obj.FieldByIndex(spec.Index))
		}
		return s.find(obj)
	}
	return func(obj T) (refusals field.ErrorList, warnings []string) {
		for _, f := range find(reflect.ValueOf(obj).Elem()) {
			if f.rule.effect == ignored {
				warnings = append(warnings, f.path+": ignored: "+f.rule.why)
				continue
			}
			refusals = append(refusals, &field.Error{Type: field.ErrorTypeForbidden, Field: f.path, BadValue: f.value, Detail: f.rule.why})
		}
		return refusals, warnings
	}
}
