package api

import (
	"fmt"
	"net/http"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/resource"
)

// virtualResource is a resource that is only created and never stored, such as a TokenReview. The
// response is computed from the request.
type virtualResource struct {
	gvr        schema.GroupVersionResource
	singular   string
	namespaced bool
	newBody    func() runtime.Object
}

func (v virtualResource) gvk() schema.GroupVersionKind {
	kinds, _, err := resource.Scheme.ObjectKinds(v.newBody())
	if err != nil {
		panic(fmt.Sprintf("api: %s is not in the scheme: %v", v.gvr, err)) // a mistake in the table below
	}
	return kinds[0]
}

// virtualResources lists them all. It is read-only.
var virtualResources = []virtualResource{
	{
		gvr:      authenticationv1.SchemeGroupVersion.WithResource("tokenreviews"),
		singular: "tokenreview",
		newBody:  func() runtime.Object { return &authenticationv1.TokenReview{} },
	},
	{
		gvr:      authenticationv1.SchemeGroupVersion.WithResource("selfsubjectreviews"),
		singular: "selfsubjectreview",
		newBody:  func() runtime.Object { return &authenticationv1.SelfSubjectReview{} },
	},
	{
		gvr:      authorizationv1.SchemeGroupVersion.WithResource("selfsubjectaccessreviews"),
		singular: "selfsubjectaccessreview",
		newBody:  func() runtime.Object { return &authorizationv1.SelfSubjectAccessReview{} },
	},
	{
		gvr:      authorizationv1.SchemeGroupVersion.WithResource("subjectaccessreviews"),
		singular: "subjectaccessreview",
		newBody:  func() runtime.Object { return &authorizationv1.SubjectAccessReview{} },
	},
	{
		gvr:        authorizationv1.SchemeGroupVersion.WithResource("localsubjectaccessreviews"),
		singular:   "localsubjectaccessreview",
		namespaced: true,
		newBody:    func() runtime.Object { return &authorizationv1.LocalSubjectAccessReview{} },
	},
	{
		gvr:      authorizationv1.SchemeGroupVersion.WithResource("selfsubjectrulesreviews"),
		singular: "selfsubjectrulesreview",
		newBody:  func() runtime.Object { return &authorizationv1.SelfSubjectRulesReview{} },
	},
}

func findVirtual(gvr schema.GroupVersionResource) (virtualResource, bool) {
	for _, v := range virtualResources {
		if v.gvr == gvr {
			return v, true
		}
	}
	return virtualResource{}, false
}

func isVirtual(gvr schema.GroupVersionResource) bool {
	_, ok := findVirtual(gvr)
	return ok
}

// serveVirtual answers a POST of a virtual resource with its completed body.
func (s *Server) serveVirtual(w http.ResponseWriter, r *http.Request, info requestInfo) {
	v, ok := findVirtual(info.GVR)
	switch {
	case !ok, info.Name != "", v.namespaced != (info.Namespace != ""):
		s.writeError(w, r, errPathNotFound(info.Verb, info.groupResource(), info.Name))
		return
	case info.Verb != "create":
		s.writeError(w, r, errMethodNotAllowed(info.groupResource(), info.Verb))
		return
	}
	if _, ok := negotiate(r.Header.Get("Accept"), shapeObject); !ok {
		s.writeError(w, r, errNotAcceptable(acceptedTypes))
		return
	}
	data, release, err := s.receiveBody(w, r, info)
	defer release()
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	gvk, body := v.gvk(), v.newBody()
	contentType, data, _, err := s.checkedBody(r, info, data, body, gvk)
	if err == nil {
		err = s.holdDecoded(r, contentType, data, body)
	}
	if err == nil {
		_, err = decodeBody(contentType, data, body, gvk, metav1.FieldValidationIgnore)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if err = s.readIndex(r.Context()); err == nil {
		reviewer := reviewer{server: s, view: s.cfg.Store.View(), id: identityFrom(r.Context()), info: info, kind: gvk.GroupKind()}
		if err = s.authz.authorize(reviewer.view, reviewer.id, info); err == nil {
			err = reviewer.complete(body)
		}
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	s.writeObject(w, r, info, http.StatusCreated, body)
}
