package decodesize

import (
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
)

// footprint is what the decoders make of a value of one Go type. It is read-only
// once it was made.
type footprint struct {
	size    int64                           // of the value itself, in bytes
	fields  map[string]*footprint           // of a struct, by their names in JSON
	numbers map[protowire.Number]*footprint // the same, by their numbers in protobuf
	items   *footprint                      // of a list or a map
	rule    *scalarRule                     // of a type that reads its bytes itself; nil: it takes any
}

// mapEntry is about what a map takes for an entry beside its value, in bytes.
const mapEntry = 64

// untyped is the footprint of JSON that is decoded without a type, as patches are.
var untyped = func() *footprint {
	s := &footprint{size: 48}
	s.items = s
	return s
}()

var footprints = struct {
	mu    sync.Mutex
	known map[reflect.Type]*footprint // guarded by mu
	ready sync.Map                    // of those that are complete: read without mu
}{known: map[reflect.Type]*footprint{}}

// footprintOf returns the footprint of what obj, a pointer, points to.
func footprintOf(obj any) *footprint {
	if obj == nil {
		return untyped
	}
	t := reflect.TypeOf(obj)
	if s, ok := footprints.ready.Load(t); ok {
		return s.(*footprint)
	}
	footprints.mu.Lock()
	defer footprints.mu.Unlock()
	s := footprintLocked(t)
	footprints.ready.Store(t, s)
	return s
}

var unmarshalerType = reflect.TypeFor[json.Unmarshaler]()

// schemaUnions decode themselves, but hold schemas of any size and depth.
var schemaUnions = map[reflect.Type]bool{
	reflect.TypeFor[apiextensionsv1.JSONSchemaPropsOrArray]():       true,
	reflect.TypeFor[apiextensionsv1.JSONSchemaPropsOrBool]():        true,
	reflect.TypeFor[apiextensionsv1.JSONSchemaPropsOrStringArray](): true,
}

func footprintLocked(t reflect.Type) *footprint {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if s := footprints.known[t]; s != nil {
		return s // perhaps in the making: types may contain themselves
	}
	s := &footprint{size: int64(t.Size()), rule: scalarRules[t]}
	footprints.known[t] = s
	switch {
	case schemaUnions[t]:
		schema := footprintLocked(reflect.TypeFor[apiextensionsv1.JSONSchemaProps]())
		s.size, s.fields, s.items = schema.size, schema.fields, schema
		s.numbers = map[protowire.Number]*footprint{1: footprintLocked(t.Field(0).Type), 2: footprintLocked(t.Field(1).Type)}
	case reflect.PointerTo(t).Implements(unmarshalerType): // it reads its bytes itself
	case t.Kind() == reflect.Struct:
		s.fields, s.numbers = map[string]*footprint{}, map[protowire.Number]*footprint{}
		for i := range t.NumField() {
			s.addField(t.Field(i))
		}
	case t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8:
		s.items = footprintLocked(t.Elem())
	case t.Kind() == reflect.Map:
		value := footprintLocked(t.Elem())
		s.items = value
		s.numbers = map[protowire.Number]*footprint{2: value} // of an entry: 1 is its key
	}
	return s
}

// addField adds a field with the names that its tags give it.
func (s *footprint) addField(f reflect.StructField) {
	field := footprintLocked(f.Type)
	name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
	if f.Anonymous && (name == "" || strings.Contains(options, "inline")) {
		for name, inner := range field.fields {
			s.fields[name] = inner
		}
	} else if name != "" && name != "-" {
		s.fields[name] = field
	}
	parts := strings.Split(f.Tag.Get("protobuf"), ",")
	if len(parts) < 2 {
		return
	}
	if number, err := strconv.Atoi(parts[1]); err == nil {
		s.numbers[protowire.Number(number)] = field
	}
}
