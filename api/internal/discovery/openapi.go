package discovery

import (
	"bytes"
	"compress/flate"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	"k8s.io/kube-openapi/pkg/spec3"

	"github.com/shepherd-project/shepherd/api/openapi"
	"github.com/shepherd-project/shepherd/api/resource"
)

// openAPIBytes limits the cache of OpenAPI documents.
const openAPIBytes = 16 << 20

// Spec is a document. Its hash is the same on every server, and known without its body.
type Spec struct {
	Hash string
	Body func(context.Context) ([]byte, error)
}

// Static is a document that is built already.
func Static(hash string, body []byte) Spec {
	return Spec{hash, func(context.Context) ([]byte, error) { return body, nil }}
}

// hashOf changes with the kinds' CRDs and with the build.
func hashOf(kinds ...*resource.Kind) string {
	text := []byte(openapi.V2Hash())
	for _, k := range kinds {
		text = fmt.Appendln(text, k.Definition.Stored.UID, k.Definition.Summary.Generation, k.GVK.Version)
	}
	return fmt.Sprintf("%X", sha256.Sum256(text))
}

// customPaths groups the custom kinds by their document of OpenAPI v3.
func customPaths(kinds *resource.Registry) map[string][]*resource.Kind {
	paths := map[string][]*resource.Kind{}
	for _, def := range kinds.Definitions() {
		for _, k := range def.Kinds {
			path := "apis/" + k.GVK.GroupVersion().String()
			paths[path] = append(paths[path], k)
		}
	}
	return paths
}

// V3Index returns the document at /openapi/v3.
func (c *Catalog) V3Index(kinds *resource.Registry) ([]byte, error) {
	type entry struct {
		URL string `json:"serverRelativeURL"`
	}
	paths := map[string]entry{}
	for _, path := range openapi.V3Paths() {
		paths[path] = entry{"/openapi/v3/" + path + "?hash=" + openapi.Hash(path)}
	}
	for path, kinds := range customPaths(kinds) {
		paths[path] = entry{"/openapi/v3/" + path + "?hash=" + hashOf(kinds...)}
	}
	for _, r := range c.Remote() {
		path := "apis/" + r.Group + "/" + r.Version.Version
		if delete(paths, path); r.OpenAPIURL != "" {
			paths[path] = entry{r.OpenAPIURL}
		}
	}
	return json.Marshal(map[string]any{"paths": paths})
}

// V3 returns the document of a group version, such as "apis/apps/v1".
func (c *Catalog) V3(kinds *resource.Registry, path string) (Spec, bool) {
	if body, ok := openapi.V3(path); ok {
		return Static(openapi.Hash(path), body), true
	}
	custom := customPaths(kinds)[path]
	hash := hashOf(custom...)
	return Spec{hash, func(ctx context.Context) ([]byte, error) {
		var body bytes.Buffer
		err := c.writeCached(ctx, &body, "v3 "+hash, func() ([]byte, error) { return buildV3(custom) })
		return body.Bytes(), err
	}}, len(custom) > 0
}

func buildV3(kinds []*resource.Kind) ([]byte, error) {
	var docs []*spec3.OpenAPI
	for _, k := range kinds {
		doc, err := build(k, builder.BuildOpenAPIV3, false)
		if err != nil {
			return nil, err
		}
		docs = append(docs, doc)
	}
	merged, err := builder.MergeSpecsV3(docs...)
	if err != nil {
		return nil, err
	}
	return merged.MarshalJSON()
}

func build[T any](k *resource.Kind, with func(*apiextensionsv1.CustomResourceDefinition, string, builder.Options) (T, error), v2 bool) (doc T, err error) {
	obj, err := resource.Decode(k.Definition.Stored)
	if err == nil {
		doc, err = with(obj.(*apiextensionsv1.CustomResourceDefinition), k.GVK.Version, builder.Options{V2: v2, IncludeSelectableFields: true})
	}
	if err != nil {
		return doc, fmt.Errorf("OpenAPI of %s: %w", k.GroupResource(), err)
	}
	return doc, nil
}

// writeCached appends what build returns, from the cache if it is there.
func (c *Catalog) writeCached(ctx context.Context, to *bytes.Buffer, key string, build func() ([]byte, error)) error {
	select {
	case c.building <- struct{}{}:
		defer func() { <-c.building }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if packed, ok := c.openAPI.Get(key); ok {
		_, err := io.Copy(to, flate.NewReader(bytes.NewReader(packed)))
		return err
	}
	data, err := build()
	if err != nil {
		return err
	}
	var packed bytes.Buffer
	zip, err := flate.NewWriter(&packed, flate.BestSpeed)
	if err != nil {
		return err
	}
	_, err = io.MultiWriter(to, zip).Write(data)
	if err = errors.Join(err, zip.Close()); err == nil {
		c.openAPI.Add(key, bytes.Clone(packed.Bytes()), packed.Len())
	}
	return err
}
