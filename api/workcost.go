package api

import (
	"bytes"
	"cmp"
	"context"
	"net/url"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/internal/crd"
	"github.com/shepherd-project/shepherd/api/internal/jsontext"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// How many copies of an object are live at once, by the work that is done on it.
const (
	copiesToRead    = 2
	copiesToFormat  = 8 // as YAML or indented
	copiesToConvert = 6 // by a webhook
	copiesToStore   = 3
	copiesToPatch   = 5
	copiesToApply   = 12
)

// copyBytes estimates one copy of an object, decoded and as JSON. A small object counts as
// nothing: it is part of what any request takes.
func copyBytes(o *fsm.Object) int64 {
	if o == nil || len(o.Data) < resource.LargeObject {
		return 0
	}
	return resource.Weight(o) + jsontext.Size(o.Data)
}

// largeGrowth is the size in bytes from which the defaults of a custom object are charged. A small
// object may take as much without them.
const largeGrowth = 128 << 10

// defaultsCopyBytes estimates what a CRD's defaults add to one copy, decoded and as JSON.
func defaultsCopyBytes(growth int64) int64 {
	if growth < largeGrowth {
		return 0
	}
	return 2 * growth
}

// shownCopyBytes is copyBytes for an object as a kind shows it, with the defaults that it lacks.
func shownCopyBytes(kind *resource.Kind, o *fsm.Object) int64 {
	return copyBytes(o) + defaultsCopyBytes(crd.ReadGrowth(kind, o))
}

// isLarge reports whether showing an object needs memory from the budget.
func isLarge(kind *resource.Kind, o *fsm.Object) bool {
	return len(o.Data) >= resource.LargeObject || crd.ReadGrowth(kind, o) >= largeGrowth
}

// writeGrowth is the most that a CRD's defaults add to the object of a write. It compiles the
// schema, so the write must be authorized.
func (s *writeHandler) writeGrowth(info requestInfo, body []byte) int64 {
	if info.Kind.Codec == nil {
		return 0
	}
	if live := s.cfg.Store.View().Get(info.Kind.Key(info.Namespace, info.Name)); live != nil {
		return crd.WriteGrowth(info.Kind, body, live.Data) + crd.ReadGrowth(info.Kind, live)
	}
	return crd.WriteGrowth(info.Kind, body)
}

// bodyCopyBytes is copyBytes for a body that is decoded into obj, or without a type.
func bodyCopyBytes(contentType string, body []byte, obj runtime.Object) int64 {
	if len(body) < resource.LargeObject {
		return 0
	}
	if _, raw, err := resource.Open(body); err == nil && obj != nil {
		return resource.ProtobufWeight(raw, obj) + jsontext.Size(body)
	} else if strings.Contains(contentType, "protobuf") { // an envelope that names no kind
		return resource.MaxWeight
	}
	weight := resource.JSONWeight(body, nil)
	if obj != nil {
		weight = max(weight, resource.JSONWeight(body, obj))
	}
	return weight + jsontext.Size(body)
}

// workBytes estimates the memory that the leader needs to plan, propose and answer a write.
func (w *write) workBytes() int64 {
	contentType, copies := strings.ToLower(w.header("Content-Type")), int64(copiesToStore)
	bytes := defaultsCopyBytes(w.s.writeGrowth(w.info, w.req.Body))
	if len(w.req.Body) >= resource.LargeObject {
		obj, _ := bodyObject(w.info)
		bytes += bodyCopyBytes(contentType, w.req.Body, obj)
	}
	if w.info.Name != "" {
		bytes += copyBytes(w.s.cfg.Store.View().Get(w.key()))
	}
	switch {
	case strings.Contains(contentType, string(types.ApplyYAMLPatchType)):
		copies = copiesToApply
	case w.info.Verb == "patch":
		copies = copiesToPatch
	}
	if mayCopy(contentType, w.req.Body) {
		bytes += resource.MaxWeight
	}
	if w.info.Kind.Definition.HasWebhook() {
		copies += copiesToConvert
	}
	if isFormatted(w.header("Accept"), w.info.Query) {
		copies += copiesToFormat
	}
	return copies * bytes
}

// mayCopy reports whether a body could be a JSON patch that copies: a short one can double an
// object many times.
func mayCopy(contentType string, body []byte) bool {
	return strings.Contains(contentType, string(types.JSONPatchType)) && (bytes.Contains(body, []byte(`"copy"`)) || bytes.Contains(body, []byte(`\u006`)) || bytes.Contains(body, []byte(`\u007`)))
}

func isFormatted(accept string, query url.Values) bool {
	media, _ := negotiate(accept, shapesAny)
	return media.form == formYAML || isPretty(query)
}

// payer is whose share of the leader a write takes.
func (w *write) payer() string { return cmp.Or(w.req.Payer, w.caller.User) }

// reserveWork waits for the memory of a write. A small one needs none, and a forbidden one gets none.
func (w *write) reserveWork(ctx context.Context) (*budget.Grant, error) {
	authorize := func() error { return w.s.cfg.Authorizer.authorize(w.s.cfg.Store.View(), w.caller, w.info) }
	if w.info.Kind.Codec != nil { // the estimate compiles the schema
		if err := authorize(); err != nil {
			return nil, err
		}
	}
	bytes := w.workBytes()
	if bytes == 0 {
		return nil, nil
	}
	if err := authorize(); err != nil {
		return nil, err
	}
	return w.s.cfg.Memory.work.wait(ctx, w.payer(), bytes)
}

// responseBytes estimates the response to a write, on the server that forwards it.
func (s *writeHandler) responseBytes(info requestInfo, accept, contentType string, body []byte) int64 {
	bytes := jsontext.Size(body)
	if info.Name != "" {
		if live := s.cfg.Store.View().Get(info.Kind.Key(info.Namespace, info.Name)); live != nil && len(live.Data) >= resource.LargeObject {
			bytes += jsontext.Size(live.Data)
		}
	}
	if growth := s.writeGrowth(info, body); growth >= largeGrowth {
		bytes += min(growth, s.cfg.MaxRequestBytes) // a larger object is refused
	}
	if info.Verb == "deletecollection" || mayCopy(strings.ToLower(contentType), body) {
		bytes += maxCollectionAnswer
	}
	if isFormatted(accept, info.Query) {
		bytes *= jsontext.Growth
	}
	return bytes
}
