package write

import (
	"bytes"
	"cmp"
	"context"
	"net/url"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/budget"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/crd"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fieldmanager"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/jsontext"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
)

// maxTrackBytes is the most that recording a write in managedFields allocates. That grows with the
// number of fields, which is limited, and not with their content.
const maxTrackBytes = 600 * fieldmanager.MaxOwnedFields

// setsFields reports whether a request can add to managedFields.
func setsFields(info request.Info) bool {
	return info.Verb == "create" || info.Verb == "update" || info.Verb == "patch"
}

// mayTrack reports whether the write may be recorded in managedFields; see track.
func (w *write) mayTrack() bool { return setsFields(w.info) && w.caller.Node == "" }

// writeGrowth estimates what a CRD's defaults add to the object of a write. It compiles the
// schema, so the write must be authorized.
func (h *Handler) writeGrowth(info request.Info, body []byte) int64 {
	if info.Kind.Codec == nil {
		return 0
	}
	return crd.WriteGrowth(info.Kind, body, h.cfg.Store.View().Get(info.Kind.Key(info.Namespace, info.Name)))
}

// workBytes estimates the memory that the leader needs to plan, propose and respond to a write.
func (w *write) workBytes() int64 {
	contentType, copies := strings.ToLower(w.header("Content-Type")), int64(codec.CopiesToStore)
	bytes := codec.DefaultsCopyBytes(w.h.writeGrowth(w.info, w.req.Body))
	if len(w.req.Body) >= resource.LargeObject {
		obj, _ := codec.NewBody(w.info)
		bytes += codec.BodyCopyBytes(contentType, w.req.Body, obj)
	}
	if w.info.Name != "" {
		bytes += codec.CopyBytes(w.h.cfg.Store.View().Get(w.key()))
	}
	tracks := w.mayTrack()
	switch {
	case strings.Contains(contentType, string(types.ApplyYAMLPatchType)):
		copies, tracks = codec.CopiesToApply, false // they include it
	case w.info.Verb == "patch":
		copies = codec.CopiesToPatch
	}
	if mayCopy(contentType, w.req.Body) || w.info.Kind.Codec != nil && mayMove(contentType, w.req.Body) {
		bytes += resource.MaxWeight
	}
	if w.info.Kind.Definition.HasWebhook() {
		copies += codec.CopiesToConvert
	}
	if isFormatted(w.header("Accept"), w.info.Query) {
		copies += codec.CopiesToFormat
	}
	if tracks {
		return copies*bytes + min(codec.CopiesToTrack*bytes, maxTrackBytes)
	}
	return copies * bytes
}

// mayCopy reports whether a body could be a JSON patch that copies: a short one can double an
// object many times.
func mayCopy(contentType string, body []byte) bool {
	return strings.Contains(contentType, string(types.JSONPatchType)) && (bytes.Contains(body, []byte(`"copy"`)) || bytes.Contains(body, []byte(`\u006`)) || bytes.Contains(body, []byte(`\u007`)))
}

// mayMove reports whether a body could be a JSON patch that moves. It can bring metadata, for
// which writeGrowth counts nothing, to a place where defaults apply. mayCopy finds the escaped forms.
func mayMove(contentType string, body []byte) bool {
	return strings.Contains(contentType, string(types.JSONPatchType)) && bytes.Contains(body, []byte(`"move"`))
}

func isFormatted(accept string, query url.Values) bool {
	media, _ := codec.Negotiate(accept, codec.AllShapes)
	return media.Format == codec.YAML || request.IsPretty(query)
}

// payer returns the client whose limits the write counts against.
func (w *write) payer() string { return cmp.Or(w.req.Payer, w.caller.User) }

// reserveWork waits for the memory of a write. A small one needs none, and a forbidden one gets none.
func (w *write) reserveWork(ctx context.Context) (*budget.Grant, error) {
	authorize := func() error { return w.h.cfg.Authorizer.Authorize(w.h.cfg.Store.View(), w.caller, w.info) }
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
	return w.h.cfg.Memory.Work.Wait(ctx, w.payer(), bytes)
}

// ResponseBytes estimates the response to a write, on the server that forwards it.
func (h *Handler) ResponseBytes(info request.Info, accept, contentType string, body []byte) int64 {
	bytes := jsontext.Size(body)
	if setsFields(info) && len(body) >= resource.LargeObject { // managedFields repeat the keys
		bytes += min(bytes, fieldmanager.MaxOwnerBytes)
	}
	if info.Name != "" {
		if live := h.cfg.Store.View().Get(info.Kind.Key(info.Namespace, info.Name)); live != nil && len(live.Data) >= resource.LargeObject {
			bytes += jsontext.Size(live.Data)
		}
	}
	if growth := h.writeGrowth(info, body); growth >= codec.LargeGrowth {
		bytes += min(growth, h.cfg.MaxRequestBytes) // a larger object is refused
	}
	if info.Verb == "deletecollection" || mayCopy(strings.ToLower(contentType), body) {
		bytes += maxCollectionBytes
	}
	if isFormatted(accept, info.Query) {
		bytes *= jsontext.Growth
	}
	return bytes
}

// decodeBytes estimates how many bytes are decoded to plan the write. A patch or a tracked write also
// decodes the stored object, and merges or compares the two.
func (w *write) decodeBytes() int {
	if w.info.Kind.Definition.HasWebhook() {
		return 0 // it must hold no slot while it waits; the webhook has its own limit
	}
	size := len(w.req.Body)
	if w.info.Verb != "patch" && !w.mayTrack() {
		return size
	}
	if w.info.Name != "" {
		if live := w.h.cfg.Store.View().Get(w.key()); live != nil {
			size += len(live.Data)
		}
	}
	return 4 * size
}
