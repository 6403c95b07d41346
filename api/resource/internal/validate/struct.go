package validate

import (
	"reflect"
	"strings"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// UnionMember requires a member of a union to be set if and only if it is the chosen one.
func UnionMember[T ~string](chosen, member T, set bool, at *field.Path) field.ErrorList {
	switch {
	case chosen == member && !set:
		return field.ErrorList{field.Required(at, "must be set for "+string(member))}
	case chosen != member && set:
		return field.ErrorList{field.Forbidden(at, "may only be set for "+string(member))}
	}
	return nil
}

// SetFields returns the JSON names of the non-nil members of a union, a struct of pointers.
func SetFields(sources reflect.Value) (found []string) {
	for i := range sources.NumField() {
		if !sources.Field(i).IsNil() {
			name, _, _ := strings.Cut(sources.Type().Field(i).Tag.Get("json"), ",")
			found = append(found, name)
		}
	}
	return found
}

// ChangedFields returns the JSON names of the fields that differ between two pointers to structs of
// one type.
func ChangedFields(n, o any) []string {
	nv, ov := reflect.ValueOf(n).Elem(), reflect.ValueOf(o).Elem()
	var names []string
	for i := range nv.NumField() {
		if !apiequality.Semantic.DeepEqual(nv.Field(i).Interface(), ov.Field(i).Interface()) {
			name, _, _ := strings.Cut(nv.Type().Field(i).Tag.Get("json"), ",")
			names = append(names, name)
		}
	}
	return names
}
