package admission

import (
	registration "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	"k8s.io/apiserver/pkg/admission/plugin/policy/mutating"
	"k8s.io/apiserver/pkg/admission/plugin/policy/mutating/patch"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"
	"k8s.io/apiserver/pkg/cel/environment"
)

var specPath = field.NewPath("spec")

// compiler compiles the expressions of one object, and collects their errors by field.
type compiler struct {
	cel  *cel.CompositedCompiler
	vars cel.OptionalVariableDeclarations
	errs field.ErrorList
}

func newCompiler() (*compiler, error) {
	c, err := cel.NewCompositedCompiler(environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion()))
	return &compiler{cel: c, vars: cel.OptionalVariableDeclarations{HasAuthorizer: true}}, err
}

// conditions compiles the field of that name in each entry of a list. An entry may be nil.
func (c *compiler) conditions(list *field.Path, name string, expressions []cel.ExpressionAccessor) cel.ConditionEvaluator {
	compiled := c.cel.CompileCondition(expressions, c.vars, environment.StoredExpressions)
	if len(compiled.CompilationErrors()) == 0 {
		return compiled
	}
	for i, e := range expressions { // the errors do not say where they are
		if e != nil {
			c.note(list.Index(i).Child(name), e, c.cel.CompileCELExpression(e, c.vars, environment.StoredExpressions))
		}
	}
	return compiled
}

func (c *compiler) note(at *field.Path, e cel.ExpressionAccessor, result cel.CompilationResult) {
	if result.Error != nil {
		c.errs = append(c.errs, field.Invalid(at, e.GetExpression(), result.Error.Detail))
	}
}

func (c *compiler) matchConditions(parent *field.Path, all []registration.MatchCondition) cel.ConditionEvaluator {
	var expressions []cel.ExpressionAccessor
	for _, m := range all {
		expressions = append(expressions, &matchconditions.MatchCondition{Name: m.Name, Expression: m.Expression})
	}
	return c.conditions(parent.Child("matchConditions"), "expression", expressions)
}

// declare makes a policy's params and variables known to the expressions that follow.
func (c *compiler) declare(params *registration.ParamKind, variables []registration.Variable) {
	c.vars.HasParams = params != nil
	for i, v := range variables {
		e := &validating.Variable{Name: v.Name, Expression: v.Expression}
		c.note(specPath.Child("variables").Index(i).Child("expression"), e, c.cel.CompileAndStoreVariable(e, c.vars, environment.StoredExpressions))
	}
}

func (c *compiler) matcher(name string, all []registration.MatchCondition, failure *registration.FailurePolicyType) matchconditions.Matcher {
	if len(all) == 0 {
		return nil
	}
	return matchconditions.NewMatcher(c.matchConditions(specPath, all), failure, "policy", "validate", name)
}

func (c *compiler) validator(p *validating.Policy) validating.Validator {
	s := &p.Spec
	c.declare(s.ParamKind, s.Variables)
	var rules, annotations []cel.ExpressionAccessor
	messages := make([]cel.ExpressionAccessor, len(s.Validations))
	for i, v := range s.Validations {
		rules = append(rules, &validating.ValidationCondition{Expression: v.Expression, Message: v.Message, Reason: v.Reason})
		if v.MessageExpression != "" {
			messages[i] = &validating.MessageExpressionCondition{MessageExpression: v.MessageExpression}
		}
	}
	for _, a := range s.AuditAnnotations {
		annotations = append(annotations, &validating.AuditAnnotationCondition{Key: a.Key, ValueExpression: a.ValueExpression})
	}
	match := c.matcher(p.Name, s.MatchConditions, s.FailurePolicy)
	check := c.conditions(specPath.Child("validations"), "expression", rules)
	annotate := c.conditions(specPath.Child("auditAnnotations"), "valueExpression", annotations)
	c.vars.HasAuthorizer = false
	return validating.NewValidator(check, match, annotate, c.conditions(specPath.Child("validations"), "messageExpression", messages), s.FailurePolicy, nil)
}

func (c *compiler) mutator(p *mutating.Policy) mutating.PolicyEvaluator {
	c.declare(p.Spec.ParamKind, p.Spec.Variables)
	out := mutating.PolicyEvaluator{CompositedCompiler: c.cel, Matcher: c.matcher(p.Name, p.Spec.MatchConditions, p.Spec.FailurePolicy)}
	c.vars.HasPatchTypes = true
	for i, m := range p.Spec.Mutations {
		add := func(name string, e cel.ExpressionAccessor, patcher func(cel.MutatingEvaluator) patch.Patcher) {
			compiled := c.cel.CompileMutatingEvaluator(e, c.vars, environment.StoredExpressions)
			for _, err := range compiled.CompilationErrors() {
				c.errs = append(c.errs, field.Invalid(specPath.Child("mutations").Index(i).Child(name, "expression"), e.GetExpression(), err.Error()))
			}
			out.Mutators = append(out.Mutators, patcher(compiled))
		}
		if m.JSONPatch != nil {
			add("jsonPatch", &patch.JSONPatchCondition{Expression: m.JSONPatch.Expression}, patch.NewJSONPatcher)
		} else {
			add("applyConfiguration", &patch.ApplyConfigurationCondition{Expression: m.ApplyConfiguration.Expression}, patch.NewApplyConfigurationPatcher)
		}
	}
	return out
}

// compile fills the program from a valid policy, and returns the errors in its expressions.
func (p *program) compile(obj runtime.Object) field.ErrorList {
	c, err := newCompiler()
	if p.err = err; err != nil {
		return field.ErrorList{field.InternalError(specPath, err)}
	}
	switch obj := obj.(type) {
	case *validating.Policy:
		p.validator = c.validator(obj)
	case *mutating.Policy:
		p.mutator = c.mutator(obj)
	}
	return c.errs
}
