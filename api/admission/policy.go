package admission

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission/plugin/policy/generic"
	"k8s.io/apiserver/pkg/admission/plugin/policy/matching"
	"k8s.io/apiserver/pkg/admission/plugin/policy/mutating"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/client-go/informers"

	"github.com/shepherd-project/shepherd/fsm"
)

// policyTimeout limits the policies of one phase together. CEL's cost limits are per expression
// and per binding, and they normally end an evaluation much sooner.
const policyTimeout = 5 * time.Second

// policy is a mutating or validating policy with its bindings.
type policy struct {
	stored   *fsm.Object
	object   runtime.Object
	bindings []runtime.Object
	rules    []registration.RuleWithOperations
	*program
}

// program is a compiled policy.
type program struct {
	once      sync.Once
	validator validating.Validator
	mutator   mutating.PolicyEvaluator
	err       error
}

func (p *phase) addPolicy(stored *fsm.Object, obj runtime.Object, match *registration.MatchResources, known *program) {
	added := &policy{stored: stored, object: obj, program: cmp.Or(known, &program{})}
	for _, rule := range match.ResourceRules {
		added.rules = append(added.rules, rule.RuleWithOperations)
	}
	p.policies = append(p.policies, added)
}

func (p *phase) bind(name string, binding runtime.Object) {
	for _, policy := range p.policies {
		if policy.stored.Key.Name == name {
			policy.bindings = append(policy.bindings, binding)
		}
	}
}

// evaluate compiles the selected policies and dispatches the request to them.
func (k *call) evaluate(ctx context.Context, dispatch func(context.Context, *matching.Matcher) error) error {
	if len(k.policies) == 0 {
		return nil
	}
	var names []string
	matcher := matching.NewMatcher(namespaces{cfg: &k.chain.cfg}, noClient{})
	for _, p := range k.policies {
		// An expression that does not compile fails when it is evaluated, under failurePolicy.
		p.once.Do(func() { p.compile(p.object) })
		if k.mayMatch(generic.NewPolicyMatcher(matcher), p) {
			names = append(names, strconv.Quote(p.stored.Key.Name))
		}
	}
	if len(names) > 0 {
		leave, err := k.chain.slots.forCEL(ctx, &k.request, "policy "+strings.Join(names, ", "))
		if err != nil {
			return err
		}
		defer leave()
	}
	ctx, cancel := context.WithTimeout(ctx, policyTimeout)
	defer cancel()
	err := dispatch(ctx, matcher)
	if err == nil && ctx.Err() != nil { // one slow policy must not switch off those with failurePolicy Ignore
		return apierrors.NewInternalError(fmt.Errorf("admission policies %s did not finish within %v; simplify their expressions", strings.Join(names, ", "), policyTimeout))
	}
	return err
}

// mayMatch reports whether a policy's expressions would run. The dispatcher reports the errors.
func (k *call) mayMatch(m generic.PolicyMatcher, p *policy) bool {
	var definition generic.PolicyAccessor
	var binding func(runtime.Object) generic.BindingAccessor
	switch o := p.object.(type) {
	case *mutating.Policy:
		definition, binding = mutating.NewMutatingAdmissionPolicyAccessor(o), func(b runtime.Object) generic.BindingAccessor {
			return mutating.NewMutatingAdmissionPolicyBindingAccessor(b.(*mutating.PolicyBinding))
		}
	case *validating.Policy:
		definition, binding = validating.NewValidatingAdmissionPolicyAccessor(o), func(b runtime.Object) generic.BindingAccessor {
			return validating.NewValidatingAdmissionPolicyBindingAccessor(b.(*validating.PolicyBinding))
		}
	}
	matches, _, _, err := m.DefinitionMatches(k, k.objects.interfaces(), definition)
	return err == nil && matches && slices.ContainsFunc(p.bindings, func(b runtime.Object) bool {
		matches, err := m.BindingMatches(k, k.objects.interfaces(), binding(b))
		return err == nil && matches
	})
}

func (k *call) validatingPolicies(ctx context.Context, matcher *matching.Matcher) error {
	var hooks []validating.PolicyHook
	for _, p := range k.policies {
		h := validating.PolicyHook{Policy: p.object.(*validating.Policy), Bindings: listOf[*validating.PolicyBinding](p.bindings), Evaluator: p.validator}
		h.ParamInformer, h.ParamScope, h.ConfigurationError = k.params(p, h.Policy.Spec.ParamKind)
		hooks = append(hooks, h)
	}
	return validating.NewDispatcher(k.chain.cfg.Authorizer, generic.NewPolicyMatcher(matcher)).Dispatch(ctx, k, k.objects.interfaces(), hooks)
}

// mutatingPolicies dispatches them together: the plugin tracks their reinvocation as a whole.
func (k *call) mutatingPolicies(ctx context.Context, matcher *matching.Matcher) error {
	if k.request.Operation == Delete {
		return nil
	}
	var hooks []mutating.PolicyHook
	for _, p := range k.policies {
		h := mutating.PolicyHook{Policy: p.object.(*mutating.Policy), Bindings: listOf[*mutating.PolicyBinding](p.bindings), Evaluator: p.mutator}
		h.ParamInformer, h.ParamScope, h.ConfigurationError = k.params(p, h.Policy.Spec.ParamKind)
		hooks = append(hooks, h)
	}
	return mutating.NewDispatcher(k.chain.cfg.Authorizer, matcher, k.objects).Dispatch(ctx, k, k.objects.interfaces(), hooks)
}

func (k *call) params(p *policy, of *registration.ParamKind) (informers.GenericInformer, meta.RESTScope, error) {
	if of == nil || p.err != nil {
		return nil, nil, p.err
	}
	decoder, view := k.chain.cfg.Decoder, k.request.View
	kind := decoder.Kinds(view).ByKind(schema.FromAPIVersionAndKind(of.APIVersion, of.Kind))
	if kind == nil {
		return nil, nil, fmt.Errorf("paramKind %s %s is not served; install its CRD or correct the policy", of.APIVersion, of.Kind)
	}
	scope := meta.RESTScopeRoot
	if kind.Namespaced {
		scope = meta.RESTScopeNamespace
	}
	return params{decoder: decoder, view: view, kind: kind}, scope, nil
}
