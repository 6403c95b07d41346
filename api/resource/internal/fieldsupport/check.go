package fieldsupport

import (
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// finding is a field that is set, and is recent, ignored or rejected.
type finding struct {
	path  string
	rule  *rule
	value any
}

// checkTree lists the fields of a type that must be checked: those that may be recent, ignored or rejected,
// and those with such fields below them.
type checkTree []checkNode

type checkNode struct {
	name  string
	index []int
	rules []*rule
	inner checkTree
}

// newCheckTree builds the tree of a type from the table.
func newCheckTree(t reflect.Type) checkTree {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	rules, known := effects[t]
	if !known {
		return nil
	}
	var out checkTree
	for _, f := range jsonFields(t) {
		s := checkNode{name: f.name, index: f.index}
		covered := false // a rule applies to the whole field
		for i := range rules {
			r := &rules[i]
			if slices.Contains(r.fields, f.name) && r.effect >= effectRecent {
				s.rules = append(s.rules, r)
				covered = covered || r.values == nil
			}
		}
		if !covered {
			s.inner = newCheckTree(f.typ)
		}
		if s.rules != nil || s.inner != nil {
			out = append(out, s)
		}
	}
	return out
}

// jsonField is a struct field with its JSON name. Fields of inlined structs count as the type's own.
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

// find lists the findings in a struct.
func (s checkTree) find(v reflect.Value) []finding {
	var out []finding
	for i := range s {
		f := &s[i]
		value := v.FieldByIndex(f.index)
		if isUnset(value) {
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

// findBelow searches the struct of that name, or each struct of a list. It builds paths only for
// findings, because most objects have none.
func (s checkTree) findBelow(name string, v reflect.Value) []finding {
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
	case len(r.exceptions) > 0 && slices.Contains(r.exceptions, fmt.Sprint(v.Interface())):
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

// isUnset reports whether a field is absent or empty: chart templates leave empty strings, lists and
// objects behind.
func isUnset(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer:
		return v.IsNil() || v.Elem().Kind() == reflect.String && v.Elem().Len() == 0
	}
	return v.IsZero()
}

// Checker checks objects of type T, a pointer to a kind's struct. It reads the spec, or the whole object if that has none.
type Checker[T any] struct {
	tree checkTree
	spec []int // the index of that field, or nil
}

// NewChecker builds the checker of a type from the table.
func NewChecker[T any]() Checker[T] {
	objectType := reflect.TypeFor[T]().Elem()
	if spec, hasSpec := objectType.FieldByName("Spec"); hasSpec {
		return Checker[T]{tree: newCheckTree(spec.Type), spec: spec.Index}
	}
	return Checker[T]{tree: newCheckTree(objectType)}
}

func (c Checker[T]) find(obj T) []finding {
	if c.tree == nil {
		return nil
	}
	value := reflect.ValueOf(obj).Elem()
	if c.spec != nil {
		return c.tree.findBelow("spec", value.FieldByIndex(c.spec))
	}
	return c.tree.find(value)
}

// Check returns errors for rejected fields, and warnings for ignored ones.
func (c Checker[T]) Check(obj T) (errs field.ErrorList, warnings []string) {
	for _, f := range c.find(obj) {
		switch f.rule.effect {
		case effectIgnored:
			warnings = append(warnings, f.path+": ignored: "+f.rule.reason)
		case effectRejected:
			errs = append(errs, &field.Error{Type: field.ErrorTypeForbidden, Field: f.path, BadValue: f.value, Detail: f.rule.reason})
		}
	}
	return errs, warnings
}

// Recent returns the paths of the fields that are set, and that the servers of the last release would not honor.
func (c Checker[T]) Recent(obj T) (paths []string) {
	for _, f := range c.find(obj) {
		if f.rule.effect == effectRecent {
			paths = append(paths, f.path)
		}
	}
	return paths
}
