package discovery

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"sync"

	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"google.golang.org/protobuf/proto"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/shepherd-project/shepherd/api/openapi"
	"github.com/shepherd-project/shepherd/api/resource"
)

// V2 returns the one document of OpenAPI v2. It is joined from encoded parts, one for each custom
// kind: a changed CRD rebuilds only its own, and the whole is never in memory as a tree.
func (c *Catalog) V2(kinds *resource.Registry, protobuf bool) Spec {
	custom := slices.DeleteFunc(kinds.Served(), func(k *resource.Kind) bool { return k.Definition == nil })
	switch hash := hashOf(custom...); {
	case protobuf:
		return Spec{hash + "-pb", func(ctx context.Context) ([]byte, error) { return c.v2Protobuf(ctx, custom) }}
	case len(custom) == 0:
		return Static(hash, openapi.V2JSON())
	default:
		return Spec{hash, func(ctx context.Context) ([]byte, error) { return c.v2JSON(ctx, custom) }}
	}
}

// v2Protobuf appends the parts: a protobuf reader merges them.
func (c *Catalog) v2Protobuf(ctx context.Context, custom []*resource.Kind) ([]byte, error) {
	body := bytes.NewBuffer(openapi.V2Proto())
	for _, k := range custom {
		err := c.writeCached(ctx, body, "v2 protobuf "+hashOf(k), func() ([]byte, error) {
			data, err := buildV2(k)
			if err != nil {
				return nil, err
			}
			doc, err := openapiv2.ParseDocument(data)
			if err != nil {
				return nil, err
			}
			return proto.Marshal(&openapiv2.Document{Paths: doc.Paths, Definitions: doc.Definitions})
		})
		if err != nil {
			return nil, err
		}
	}
	return body.Bytes(), nil
}

// swagger is a document whose paths and definitions stay encoded.
type swagger struct {
	Swagger     string                     `json:"swagger"`
	Info        json.RawMessage            `json:"info"`
	Paths       map[string]json.RawMessage `json:"paths"`
	Definitions map[string]json.RawMessage `json:"definitions"`
}

func (c *Catalog) v2JSON(ctx context.Context, custom []*resource.Kind) ([]byte, error) {
	var doc swagger
	var part bytes.Buffer
	for _, k := range custom {
		part.Reset()
		if err := c.writeCached(ctx, &part, "v2 "+hashOf(k), func() ([]byte, error) { return buildV2(k) }); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(part.Bytes(), &doc); err != nil { // it adds to the maps
			return nil, err
		}
	}
	if err := json.Unmarshal(openapi.V2JSON(), &doc); err != nil {
		return nil, err
	}
	return json.Marshal(doc)
}

var builtinDefinitions = sync.OnceValues(func() (sets.Set[string], error) {
	var doc swagger
	err := json.Unmarshal(openapi.V2JSON(), &doc)
	return sets.KeySet(doc.Definitions), err
})

// buildV2 returns a kind's document without what parts would share: built-in definitions are left
// out, and parameters are inlined.
func buildV2(k *resource.Kind) ([]byte, error) {
	builtin, err := builtinDefinitions()
	if err != nil {
		return nil, err
	}
	doc, err := build(k, builder.BuildOpenAPIV2, true)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(doc.Definitions, func(name string, _ spec.Schema) bool { return builtin.Has(name) })
	inline := func(parameters []spec.Parameter) {
		for i := range parameters {
			if shared, ok := doc.Parameters[path.Base(parameters[i].Ref.String())]; ok {
				parameters[i] = shared
			}
			parameters[i].Description = ""
		}
	}
	for _, item := range doc.Paths.Paths {
		inline(item.Parameters)
		for _, op := range []*spec.Operation{item.Get, item.Put, item.Post, item.Patch, item.Delete} {
			if op != nil {
				inline(op.Parameters)
			}
		}
	}
	doc.Parameters = nil
	return doc.MarshalJSON()
}
