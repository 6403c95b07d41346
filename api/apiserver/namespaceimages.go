package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// maxNamespaceImports is how many requests for the images of namespaces one server has in flight. One namespace gets
// at most half of what the others leave.
const maxNamespaceImports = 32

// ImageCollection is the leader's loop that keeps two copies of the imports in use, and removes what no catalog has.
func (s *Server) ImageCollection(term uint64) loop.Loop { return s.images.service.Collection(term) }

// handleNamespace serves namespaces/NAME/images; package imported has the protocol.
func (im *imageRoutes) handleNamespace(w http.ResponseWriter, r *http.Request, info request.Info) (any, error) {
	view, err := im.authorize(r, info)
	if err != nil {
		return nil, err
	}
	namespace, user := info.Name, authn.FromContext(r.Context()).User
	if !im.ofNamespaces.TryAcquire(namespace, 1) {
		return nil, apierrors.NewTooManyRequests(fmt.Sprintf("namespace %s has too many image imports in flight", namespace), 1)
	}
	defer im.ofNamespaces.Release(namespace, 1)
	switch info.Verb {
	case "get":
		return im.service.List(view, namespace)
	case "delete":
		names := info.Query[wire.ImageParamName]
		return names, im.service.Remove(r.Context(), view, namespace, names)
	}
	caller := imports.Caller{User: user, Namespace: namespace, From: info.Query.Get(imported.ParamFrom)}
	if caller.From != "" {
		source := info
		source.Verb, source.Name, source.Namespace = "create", caller.From, caller.From
		if err := im.authz.Authorize(view, authn.FromContext(r.Context()), source); err != nil {
			return nil, err
		}
	}
	step := info.Query.Get(imported.ParamStep)
	if step == imported.StepSend {
		return im.sendBuild(w, r, info, view, caller)
	}
	if step == imported.StepRestore {
		return struct{}{}, im.restore(w, r, info, view)
	}
	var release imported.Release
	if err := im.receiveList(w, r, info, &release); err != nil {
		return nil, err
	}
	switch step {
	case imported.StepPlan:
		return im.service.Plan(r.Context(), view, caller, release)
	case imported.StepTag:
		var images []wire.ImportedImage
		for _, name := range slices.Sorted(maps.Keys(release.Tags)) {
			images = append(images, wire.ImportedImage{Name: name, Digest: release.Tags[name]})
		}
		auditImages(w, images)
		return im.service.Tag(r.Context(), view, namespace, user, release)
	}
	return nil, apierrors.NewBadRequest(fmt.Sprintf("an import has no step %.20q: use `sheepctl image import`", step))
}

func (im *imageRoutes) receiveList(w http.ResponseWriter, r *http.Request, info request.Info, list any) error {
	return im.receiveUpload(w, r, info, func(_ context.Context, body io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(body, imported.MaxHeader))
		if err == nil {
			err = json.Unmarshal(data, list)
		}
		if err != nil {
			return apierrors.NewBadRequest("read the list of images: " + err.Error())
		}
		return nil
	})
}

// restore gives builds by their digests alone, so it is for those who may import any image on any node.
func (im *imageRoutes) restore(w http.ResponseWriter, r *http.Request, info request.Info, view *fsm.View) error {
	onNodes := request.Info{Verb: info.Verb, GVR: corev1.SchemeGroupVersion.WithResource("nodes"), Subresource: info.Subresource}
	onNodes.Kind, onNodes.Path, onNodes.Query = resource.ByGroupResource("nodes"), info.Path, info.Query
	if err := im.authz.Authorize(view, authn.FromContext(r.Context()), onNodes); err != nil {
		return err
	}
	var restoration imported.Restoration
	if err := im.receiveList(w, r, info, &restoration); err != nil {
		return err
	}
	var images []wire.ImportedImage
	for _, item := range restoration.Items {
		images = append(images, wire.ImportedImage{Name: item.Name().String(), Digest: item.Digest})
	}
	auditImages(w, images)
	return im.service.Restore(r.Context(), view, info.Name, restoration)
}

func (im *imageRoutes) sendBuild(w http.ResponseWriter, r *http.Request, info request.Info, view *fsm.View, caller imports.Caller) (
	result imported.Shipped, err error,
) {
	_, params, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || params["boundary"] == "" {
		return result, apierrors.NewBadRequest("the upload is no multipart body: use `sheepctl image import`")
	}
	err = im.receiveUpload(w, r, info, func(ctx context.Context, body io.Reader) (err error) {
		result, err = im.service.Send(ctx, view, caller, body, params["boundary"])
		return err
	})
	auditImages(w, result.Images)
	return result, err
}
