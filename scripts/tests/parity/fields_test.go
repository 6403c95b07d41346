package parity

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
)

// field is a place in a sample. Its value is nil if only the Go type has it.
type field struct {
	steps []any // keys and indexes
	typ   reflect.Type
	id    string // "Type.field"; empty for an element of a list or map
	value any
}

func (f field) String() string {
	var path strings.Builder
	for _, step := range f.steps {
		if i, ok := step.(int); ok {
			fmt.Fprintf(&path, "[%d]", i)
		} else {
			fmt.Fprint(&path, ".", step)
		}
	}
	return path.String()[1:]
}

// below lists all fields below f, parents first.
func (f field) below() (all []field) {
	add := func(step any, t reflect.Type, id string, value any) {
		child := field{append(slices.Clone(f.steps), step), element(t), id, value}
		all = append(append(all, child), child.below()...)
	}
	if reflect.PointerTo(f.typ).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return nil
	}
	switch v := f.value.(type) {
	case []any:
		for i := range v {
			add(i, f.typ.Elem(), "", v[i])
		}
	case object:
		if f.typ.Kind() == reflect.Map {
			for _, key := range slices.Sorted(maps.Keys(v)) {
				add(key, f.typ.Elem(), "", v[key])
			}
			break
		}
		for member := range f.typ.Fields() {
			if name, _, _ := strings.Cut(member.Tag.Get("json"), ","); name != "" {
				add(name, member.Type, f.typ.PkgPath()+"."+f.typ.Name()+"."+name, v[name])
			} else if member.Name != "TypeMeta" {
				all = append(all, field{steps: f.steps, typ: member.Type, value: v}.below()...)
			}
		}
	}
	return all
}

func element(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// with returns a copy of obj in which the field has the value; nil removes it. The result is
// nil if obj lacks the field's parent.
func (f field) with(obj object, value any) object {
	obj = runtime.DeepCopyJSON(obj)
	var at any = obj
	for i, step := range f.steps {
		last := i == len(f.steps)-1
		switch parent := at.(type) {
		case object:
			if at = parent[step.(string)]; last && value == nil {
				delete(parent, step.(string))
			} else if last {
				parent[step.(string)] = value
			}
		case []any:
			if at = parent[step.(int)]; last {
				parent[step.(int)] = value
			}
		default:
			return nil
		}
	}
	return obj
}

// variation is another value for a field, in a new object or in an update.
type variation struct {
	name   string
	value  any
	update bool
}

const badText = "Bad value/!"

func (f field) variations() []variation {
	if f.value == nil {
		return []variation{{"wrong", wrong(f.typ), false}, {"add", plausible(f.typ), true}}
	}
	var all []variation
	if _, named := f.steps[len(f.steps)-1].(string); named {
		all = append(all, variation{"omit", nil, false})
		if f.String() != "metadata" { // that would be several faults at once
			all = append(all, variation{"remove", nil, true})
		}
	}
	switch v := f.value.(type) {
	case bool:
		return append(all, variation{"flip", !v, false}, variation{"change", !v, true})
	case float64:
		return append(all, variation{"wrong", -1.0, false}, variation{"zero", 0.0, false}, variation{"huge", 2e9, false}, variation{"change", v + 1, true})
	case string:
		return append(all, variation{"wrong", wrong(f.typ), false}, variation{"empty", "", false}, variation{"change", changed(f.typ, v), true})
	case []any:
		return append(all, variation{"twice", append(slices.Clone(v), v[0]), false})
	case object:
		if f.typ.Kind() == reflect.Map {
			more := maps.Clone(v)
			more[badText] = plausible(f.typ.Elem())
			return append(all, variation{"wrong", more, false})
		}
	}
	return append(all, variation{"empty", object{}, false})
}

// wrong is a value that decodes but is likely to be invalid; plausible is one likely to be valid.
func wrong(t reflect.Type) any     { return valueOf(t, badText, -1) }
func plausible(t reflect.Type) any { return valueOf(t, "other", 1) }

func valueOf(t reflect.Type, text string, number float64) any {
	switch t = element(t); {
	case t.Name() == "Quantity":
		return fmt.Sprint(number)
	case t.Name() == "Time":
		return "2020-02-02T00:00:00Z"
	case t.Name() == "MicroTime":
		return "2020-02-02T00:00:00.000000Z"
	case t.Name() == "IntOrString", t.Kind() == reflect.String:
		return text
	case t == reflect.TypeFor[[]byte]():
		return "eHl6"
	case t.Kind() == reflect.Bool:
		return true
	case t.Kind() == reflect.Slice:
		return []any{valueOf(t.Elem(), text, number)}
	case t.Kind() == reflect.Map:
		return object{text: valueOf(t.Elem(), text, number)}
	case t.Kind() == reflect.Struct:
		return object{}
	}
	return number
}

// otherValues has another valid value for the samples' enums.
var otherValues = map[string]string{
	"UDP": "TCP", "In": "NotIn", "True": "False", "Local": "Cluster", "Delete": "Retain", "Retain": "Delete", "ReadWriteOnce": "ReadOnlyMany",
	"Parallel": "OrderedReady", "RollingUpdate": "OnDelete", "Indexed": "NonIndexed", "OnFailure": "Never", "Forbid": "Replace",
	"ClusterIP": "NodePort", "LoadBalancer": "ClusterIP", "ClientIP": "None", "PreferDualStack": "SingleStack", "NoSchedule": "NoExecute",
	"NotTerminating": "Terminating", "WaitForFirstConsumer": "Immediate", "Normal": "Warning", "Running": "Failed", "Prefix": "Exact",
	"Namespaced": "Cluster", "Role": "ClusterRole", "User": "Group", "10%": "20%",
}

// changed returns a text of the same sort.
func changed(t reflect.Type, text string) any {
	switch last := len(text) - 1; {
	case otherValues[text] != "":
		return otherValues[text]
	case t.Name() == "Quantity":
		return "1" + text
	case t.Kind() != reflect.String:
		return plausible(t)
	case text[last] >= '0' && text[last] < '9':
		return text[:last] + string(text[last]+1)
	}
	return text + "x"
}
