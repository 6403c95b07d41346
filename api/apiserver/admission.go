package apiserver

import (
	"context"
	"net/http"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/connect"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fieldmanager"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/write"
	"github.com/shepherd-project/shepherd/fsm"
)

// admitLocal admits an authorized request that stores nothing, on the server that received it.
func admitLocal(ctx context.Context, chain *admission.Chain, w http.ResponseWriter, r *admission.Request) error {
	err := chain.Mutate(ctx, r)
	if err == nil && r.Mutated && r.Operation == admission.Connect {
		err = apierrors.NewBadRequest("a mutating webhook or policy changed the options of a CONNECT request, which is not supported; it can only allow or deny them")
	}
	if err == nil {
		err = chain.Validate(ctx, r)
	}
	apistatus.AddWarnings(w.Header(), r.Warnings)
	if rec, ok := w.(*recorder); ok {
		rec.annotate(r.Annotations)
	}
	return err
}

// admitConnect admits exec, attach, port-forward and proxy requests.
func admitConnect(chain *admission.Chain, v *fsm.View, w http.ResponseWriter, r *http.Request, info request.Info) error {
	request := write.AdmissionRequest(v, authn.FromContext(r.Context()), info, nil, nil)
	if request.Operation = admission.Connect; !chain.Extensions().Cover(&request) {
		return nil
	}
	var err error
	if request.Object, err = connect.Options(info); err != nil {
		return err
	}
	return admitLocal(r.Context(), chain, w, &request)
}

func newAdmission(s *Server) *admission.Chain {
	authorize := func(_ context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
		id := Identity{User: a.GetUser().GetName(), Groups: a.GetUser().GetGroups()}
		if node, ok := strings.CutPrefix(id.User, "system:node:"); ok && slices.Contains(id.Groups, user.NodesGroup) {
			id.Node = node
		}
		err := s.authz.Authorize(s.cfg.Store.View(), id, request.Info{
			Verb: a.GetVerb(), Path: a.GetPath(), Namespace: a.GetNamespace(), Name: a.GetName(), Subresource: a.GetSubresource(),
			GVR: schema.GroupVersionResource{Group: a.GetAPIGroup(), Version: a.GetAPIVersion(), Resource: a.GetResource()},
		})
		switch {
		case err == nil:
			return authorizer.DecisionAllow, "", nil
		case apierrors.IsForbidden(err):
			return authorizer.DecisionNoOpinion, err.Error(), nil
		}
		return authorizer.DecisionNoOpinion, "", err
	}
	return admission.New(admission.Config{
		Decoder: s.decoder, EvictionGrace: s.cfg.Write.EvictionGrace, NodeUsage: s.cfg.NodeUsage, EarlierServer: s.cfg.EarlierServer,
		Store: s.cfg.Store, Dial: s.tunnel.DialContext, Services: s.tunnel, Metrics: s.metrics.webhooks,
		Authorizer: authorizer.AuthorizerFunc(authorize), FieldTypes: fieldmanager.BuiltinTypes,
		MaxWaiting: s.cfg.Write.MaxAtOnce * 3 / 4, // even if one server has forwarded them all, it has slots left
	})
}
