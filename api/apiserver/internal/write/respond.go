package write

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Headers by which the leader informs the audit log of the receiving server. Clients do not see them.
const (
	HeaderCreated = "Shepherd-Audit-Created"
	// HeaderAnnotations carries admission's audit annotations, as a JSON object.
	HeaderAnnotations = "Shepherd-Audit-Annotations"
)

// respond turns an outcome into the response. committed reports that the outcome went through the log.
func (w *write) respond(o outcome, committed bool) *wire.Response {
	status, contentType, body, err := w.encodeResponse(o)
	if err != nil {
		return w.h.errorResponse(w.req, err)
	}
	header := http.Header{"Content-Type": {contentType}}
	addAdmissionHeaders(header, w.warnings, w.annotations)
	namedInBody := w.info.Name == "" || w.info.Subresource == "binding" // the path /bindings has no name
	if w.info.Verb == "create" && namedInBody && len(o.objects) > 0 && o.objects[0] != nil {
		header.Set(HeaderCreated, o.objects[0].Key.Name)
	}
	return &wire.Response{Status: status, Header: header, Body: body, Committed: committed}
}

func (w *write) encodeResponse(o outcome) (status int, contentType string, body []byte, err error) {
	accept := w.header("Accept")
	if len(o.objects) > 0 {
		shown, err := w.info.Kind.Show(o.objects[0])
		if err != nil {
			return 0, "", nil, err
		}
		o.objects = []*fsm.Object{shown}
	}
	if _, ok := w.action.(interface{ asStored() }); ok && !o.gone && len(o.objects) > 0 && o.objects[0] != nil {
		if media, ok := codec.Negotiate(accept, codec.ObjectShapes); ok && media == (codec.MediaType{Format: codec.Protobuf, Shape: codec.ShapeObject}) {
			body, err = resource.AppendEnvelope(nil, o.objects[0])
			return o.status(), codec.TypeProtobuf, body, err
		}
	}
	status, obj, err := w.resultOf(o)
	if err != nil {
		return 0, "", nil, err
	}
	contentType, body, err = codec.Render(accept, w.info, obj, w.h.now)
	return status, contentType, body, err
}

func (w *write) resultOf(o outcome) (int, runtime.Object, error) {
	if len(o.objects) == 0 || o.objects[0] == nil {
		return 0, nil, apierrors.NewInternalError(errors.New("the outcome of the write holds no object"))
	}
	return w.action.result(w, o)
}

// returnsObject is the part of an action whose response is its object.
type returnsObject struct{}

func (returnsObject) result(w *write, o outcome) (int, runtime.Object, error) {
	return w.objectResult(o)
}

// asStored marks actions that may respond with the stored bytes, to clients that accept protobuf.
func (returnsObject) asStored() {}

// objectResult is the usual response: the object, 201 if the write made it.
func (w *write) objectResult(o outcome) (int, runtime.Object, error) {
	obj, err := resource.Decode(o.objects[0])
	if err != nil {
		return 0, nil, err
	}
	if o.gone {
		// The write took away the last finalizer, and with it the object.
		// Its last state is recorded, with the finalizers that were left.
		accessor, err := meta.Accessor(obj)
		if err != nil {
			return 0, nil, err
		}
		if accessor.GetDeletionTimestamp() != nil {
			accessor.SetFinalizers(nil)
		}
	}
	return o.status(), obj, nil
}

// status is 201 if the write made its object.
func (o outcome) status() int {
	if o.created {
		return http.StatusCreated
	}
	return http.StatusOK
}

// preview is the outcome of a plan that is not carried out: the live object
// for one without operations, what would be stored for a dry run.
func (w *write) preview(p *plan) outcome {
	o := outcome{created: p.live == nil}
	if len(p.ops) == 0 {
		o.objects = []*fsm.Object{p.live}
		return o
	}
	op := p.ops[0]
	object := &fsm.Object{Key: op.Key, UID: op.UID, Deleting: op.Deleting, Data: op.Data}
	if p.live != nil {
		object.Created, object.Modified = p.live.Created, p.live.Modified
	}
	if op.Verb == fsm.Delete {
		object, o.gone = p.live, true
	}
	o.objects = []*fsm.Object{object}
	return o
}

// replay responds to a request that was already applied. Its objects are recorded, and the view shows
// whether it removed its own.
func (w *write) replay(v *fsm.View, objects []*fsm.Object) *wire.Response {
	o := outcome{objects: objects}
	if len(objects) > 0 {
		now := v.Get(objects[0].Key)
		o.gone = now == nil || now.UID != objects[0].UID
		o.created = objects[0].Created == objects[0].Modified
	}
	return w.respond(o, true)
}

// addAdmissionHeaders puts warnings, and annotations for the receiving server's audit log, into a response.
func addAdmissionHeaders(header http.Header, warnings []string, annotations map[string]string) {
	apistatus.AddWarnings(header, warnings)
	if len(annotations) > 0 {
		text, _ := json.Marshal(annotations) // strings always encode
		header.Set(HeaderAnnotations, string(text))
	}
}

// expiredResponse responds to a request whose ID is older than the table of outcomes. The table no
// longer tells whether another copy of the request was applied. This copy was not, because runWrite
// returns as soon as a proposal may have been. And from now on no copy will be: Apply refuses IDs that
// are older than the table. So a sender that knows that no earlier copy was applied either may send
// the request under a new ID.
func (h *Handler) expiredResponse(w *write) *wire.Response {
	resp := statusResponse(w.req, apistatus.FromError(apierrors.NewTimeoutError(fmt.Sprintf(
		"%s %s: the request is too old to tell whether it was applied; read the object before you try again", w.info.Verb, w.info.Path), 0)))
	resp.NewBaseRevision = h.cfg.Store.View().Revision()
	resp.Committed = true // it stays true, whoever leads
	return resp
}

// finalResponse is errorResponse for a request that must not be resent to another leader, because it
// may be what broke this one.
func (h *Handler) finalResponse(req *wire.Request, err error) *wire.Response {
	resp := h.errorResponse(req, err)
	resp.Committed = true
	return resp
}

// errorResponse turns err into the response to a forwarded request. A 413 is final.
func (h *Handler) errorResponse(req *wire.Request, err error) *wire.Response {
	status := apistatus.FromError(err)
	if status.Code >= 500 {
		h.cfg.Logger.Warn("write failed", "method", req.Method, "path", req.Path, "code", status.Code, "error", err)
	}
	resp := statusResponse(req, status)
	resp.Committed = status.Code == http.StatusRequestEntityTooLarge
	return resp
}

func statusResponse(req *wire.Request, status *metav1.Status) *wire.Response {
	header := http.Header{}
	apistatus.SetErrorHeaders(header, status)
	query, _ := url.ParseQuery(req.RawQuery) // a malformed one may be the error
	contentType, body := codec.EncodeStatus(headerOf(req, "Accept"), request.IsPretty(query), status)
	header.Set("Content-Type", contentType)
	return &wire.Response{Status: int(status.Code), Header: header, Body: body}
}
