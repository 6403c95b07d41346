package admission

import (
	"cmp"
	"context"
	"fmt"

	registration "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/admission/plugin/webhook"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	webhookutil "k8s.io/apiserver/pkg/util/webhook"

	"github.com/shepherd-project/shepherd/api/resource"
)

// register checks a new or changed webhook configuration, policy or binding. It also sets the
// type checking status of a validating policy, which is thus never behind its spec.
func (c *Chain) register(ctx context.Context, r *Request) error {
	if r.Kind.GVK.Group != registration.GroupName || r.Object == nil ||
		r.Old != nil && r.Old.(metav1.Object).GetGeneration() == r.Object.(metav1.Object).GetGeneration() {
		return nil
	}
	errs := checkExpressionSizes(r.Object, r.Old)
	if len(errs) > 0 {
		return apierrors.NewInvalid(r.Kind.GVK.GroupKind(), r.Name, errs[:min(len(errs), 100)])
	}
	switch o := r.Object.(type) {
	case *registration.MutatingWebhookConfiguration:
		errs = checkWebhooks(mutatingAccessors(o))
	case *registration.ValidatingWebhookConfiguration:
		errs = checkWebhooks(validatingAccessors(o))
	case *registration.MutatingAdmissionPolicy:
		errs = append(new(program).compile(o), c.mayReadParams(ctx, r, o, nil)...)
	case *registration.ValidatingAdmissionPolicy:
		if errs = append(new(program).compile(o), c.mayReadParams(ctx, r, o, nil)...); len(errs) == 0 {
			s := schemas{kinds: c.cfg.Decoder.Kinds(r.View)}
			checker := validating.TypeChecker{SchemaResolver: s, RestMapper: s}
			o.Status.ObservedGeneration, o.Status.TypeChecking = o.Generation, &registration.TypeChecking{ExpressionWarnings: checker.Check(o)}
		}
	case *registration.MutatingAdmissionPolicyBinding:
		errs = c.checkBinding(ctx, r, mutatingPolicies, o.Spec.PolicyName, o.Spec.ParamRef)
	case *registration.ValidatingAdmissionPolicyBinding:
		errs = c.checkBinding(ctx, r, validatingPolicies, o.Spec.PolicyName, o.Spec.ParamRef)
	}
	if len(errs) > 0 {
		return apierrors.NewInvalid(r.Kind.GVK.GroupKind(), r.Name, errs[:min(len(errs), 100)])
	}
	return nil
}

func checkWebhooks(hooks []webhook.WebhookAccessor) (errs field.ErrorList) {
	for i, h := range hooks {
		at := field.NewPath("webhooks").Index(i)
		if client := h.GetClientConfig(); client.URL != nil {
			errs = append(errs, webhookutil.ValidateWebhookURL(at.Child("clientConfig", "url"), *client.URL, true)...)
		} else if s := client.Service; s != nil {
			errs = append(errs, webhookutil.ValidateWebhookService(at.Child("clientConfig", "service"), s.Namespace, s.Name, s.Path, *s.Port)...)
		}
		if len(h.GetMatchConditions()) == 0 {
			continue
		}
		c, err := newCompiler()
		if err != nil {
			return append(errs, field.InternalError(at, err))
		}
		c.matchConditions(at, h.GetMatchConditions())
		errs = append(errs, c.errs...)
	}
	return errs
}

func (c *Chain) checkBinding(ctx context.Context, r *Request, policies, name string, ref *registration.ParamRef) field.ErrorList {
	if ref == nil {
		return nil
	}
	policy, _, err := resource.Get[runtime.Object](c.cfg.Decoder, r.View, policies, "", name)
	if err != nil {
		return field.ErrorList{field.InternalError(specPath.Child("policyName"), err)}
	}
	return c.mayReadParams(ctx, r, policy, ref)
}

// mayReadParams wants the author to be allowed to read the params: a policy's messages can reveal
// them. Without ref these are all of their kind. While the policy or the kind does not exist, they
// could be of any kind.
func (c *Chain) mayReadParams(ctx context.Context, r *Request, policy runtime.Object, ref *registration.ParamRef) field.ErrorList {
	of := &registration.ParamKind{}
	switch p := policy.(type) {
	case *registration.MutatingAdmissionPolicy:
		of = p.Spec.ParamKind
	case *registration.ValidatingAdmissionPolicy:
		of = p.Spec.ParamKind
	}
	if of == nil {
		return nil
	}
	user, at := r.User, specPath.Child("paramKind")
	read := authorizer.AttributesRecord{User: &user, ResourceRequest: true, Verb: "get", APIGroup: "*", Resource: "*"}
	gvk := schema.FromAPIVersionAndKind(of.APIVersion, of.Kind)
	if policy != nil {
		read.APIGroup = gvk.Group
	}
	if kind := c.cfg.Decoder.Kinds(r.View).ByKind(gvk); kind != nil {
		read.Resource = kind.Resource
	}
	if ref != nil {
		read.Namespace, read.Name, at = ref.Namespace, ref.Name, specPath.Child("paramRef")
	}
	switch decision, _, err := c.cfg.Authorizer.Authorize(ctx, read); {
	case err != nil:
		return field.ErrorList{field.InternalError(at, err)}
	case decision != authorizer.DecisionAllow:
		return field.ErrorList{field.Forbidden(at, fmt.Sprintf("user %q needs permission to get resource %q of API group %q in namespace %q",
			user.Name, read.Resource, read.APIGroup, cmp.Or(read.Namespace, "*")))}
	}
	return nil
}
