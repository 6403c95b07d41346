package api

import (
	"net/http"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/fsm"
)

// serveGet answers a get of an object or of its status or scale.
func (s *Server) serveGet(w http.ResponseWriter, r *http.Request, info requestInfo) {
	rev, err := parseRevision(info.Query.Get("resourceVersion"))
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	view, err := s.readView(r.Context(), rev)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if err := s.authz.authorize(view, identityFrom(r.Context()), info); err != nil {
		s.writeError(w, r, err)
		return
	}
	o := view.Get(info.Kind.Key(info.Namespace, info.Name))
	if o == nil {
		s.writeError(w, r, apierrors.NewNotFound(info.groupResource(), info.Name))
		return
	}
	if info.Subresource == "scale" && info.Kind.Scale != nil {
		s.writeScale(w, r, info, o)
		return
	}
	s.writeStored(w, r, info, o)
}

// writeStored answers with a stored object; in protobuf and in JSON without
// encoding it anew where that is possible.
func (s *Server) writeStored(w http.ResponseWriter, r *http.Request, info requestInfo, o *fsm.Object) {
	media, ok := negotiate(r.Header.Get("Accept"), shapesObject)
	if !ok {
		s.writeError(w, r, errNotAcceptable(acceptedTypes))
		return
	}
	e, err := encodingOf(media, info.Query)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	body, g, err := s.source.newReader(r, info.Kind).encoded(objectVersion{Object: o}, e)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer g.Release()
	s.send(w, r, http.StatusOK, media.form.contentType(), body, media.form.terminator())
}

// writeScale answers with the scale of a stored object.
func (s *Server) writeScale(w http.ResponseWriter, r *http.Request, info requestInfo, o *fsm.Object) {
	var scale *autoscalingv1.Scale
	err := s.source.newReader(r, info.Kind).decoding(o, func() error {
		obj, err := s.source.decodeShown(info.Kind, o)
		if err == nil {
			scale, err = info.Kind.Scale.Get(obj)
		}
		return err
	})
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	s.writeObject(w, r, info, http.StatusOK, scale)
}
