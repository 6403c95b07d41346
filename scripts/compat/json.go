package main

import (
	"cmp"
	"go/ast"
	"go/types"
	"reflect"
	"slices"
	"strings"
)

// fields finds JSON fields. Their owner is the type or function that declares the struct.
func (s scanner) fields(n ast.Node) bool {
	owner := func(name *ast.Ident) {
		ast.Inspect(n, func(n ast.Node) bool {
			if e, ok := n.(*ast.StructType); ok {
				s.structFields(relative(s.Package)+"."+name.Name, s.TypesInfo.TypeOf(e).(*types.Struct))
			}
			return true
		})
	}
	switch n := n.(type) {
	case *ast.TypeSpec:
		owner(n.Name)
	case *ast.FuncDecl:
		owner(n.Name)
	default:
		return true
	}
	return false
}

// structFields adds the JSON names and types of a struct that has at least one json tag.
func (s scanner) structFields(owner string, t *types.Struct) {
	if !strings.Contains(t.String(), `json:\"`) {
		return
	}
	for _, f := range jsonFields(t, nil) {
		if f.name == "-" {
			continue
		}
		s.found.add("json", owner, f.name)
		if f.kind != "any" { // the source does not say what such a field holds
			s.found.add("json", owner, f.name, "is", f.kind)
		}
	}
}

type jsonField struct{ name, kind string }

// jsonFields lists a struct's fields. As in encoding/json, an embedded struct without a name in its
// tag stands for its own fields, unless a field of the outer one has their name.
func jsonFields(t *types.Struct, outer []*types.Struct) (fields []jsonField) {
	if slices.Contains(outer, t) {
		return nil
	}
	var promoted []jsonField
	for i := range t.NumFields() {
		f := t.Field(i)
		name, options, _ := strings.Cut(reflect.StructTag(t.Tag(i)).Get("json"), ",")
		inner := f.Type().Underlying()
		if p, ok := inner.(*types.Pointer); ok {
			inner = p.Elem().Underlying()
		}
		if embedded, ok := inner.(*types.Struct); ok && f.Embedded() && name == "" {
			promoted = append(promoted, jsonFields(embedded, append(outer, t))...)
		} else if f.Exported() {
			kind := jsonType(f.Type(), nil)
			if slices.Contains(strings.Split(options, ","), "string") {
				kind = "quoted " + kind
			}
			fields = append(fields, jsonField{cmp.Or(name, f.Name()), kind})
		}
	}
	for _, p := range promoted {
		if !slices.ContainsFunc(fields, func(f jsonField) bool { return f.name == p.name }) {
			fields = append(fields, p)
		}
	}
	return fields
}

// jsonType describes how encoding/json writes a type. It names none of our Go types, so they can be
// renamed and moved. outer are the types that contain t.
func jsonType(t types.Type, outer []types.Type) string {
	t = types.Unalias(t)
	if slices.Contains(outer, t) {
		return "itself"
	}
	outer = append(outer, t)
	methods := types.NewMethodSet(types.NewPointer(t))
	switch {
	case methods.Lookup(nil, "MarshalJSON") != nil:
		if named, ok := t.(*types.Named); ok && wellKnown[named.Obj().Name()] != "" {
			return wellKnown[named.Obj().Name()]
		}
		if t.String() == "encoding/json/jsontext.Value" { // since Go 1.27, RawMessage is an alias of it
			return wellKnown["RawMessage"]
		}
		return "custom"
	case methods.Lookup(nil, "MarshalText") != nil:
		return "string"
	}
	switch t := t.Underlying().(type) {
	case *types.Pointer:
		return jsonType(t.Elem(), outer)
	case *types.Slice:
		if types.Identical(t.Elem(), types.Typ[types.Byte]) {
			return "base64"
		}
		return "array of " + jsonType(t.Elem(), outer)
	case *types.Array:
		return "array of " + jsonType(t.Elem(), outer)
	case *types.Map:
		return "map of " + jsonType(t.Elem(), outer)
	case *types.Struct:
		return "object"
	case *types.Basic:
		switch info := t.Info(); {
		case info&types.IsBoolean != 0:
			return "boolean"
		case info&types.IsInteger != 0:
			return "integer"
		case info&types.IsFloat != 0:
			return "number"
		}
		return "string"
	}
	return "any"
}

// wellKnown describes the types of Go and Kubernetes that have a MarshalJSON method.
var wellKnown = map[string]string{
	"Time": "timestamp", "MicroTime": "timestamp", "Duration": "duration string", "Quantity": "quantity",
	"IntOrString": "integer or string", "RawMessage": "any", "RawExtension": "any",
}
