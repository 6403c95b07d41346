package resource

import (
	"time"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var disruptionBudgetKind = define(
	Kind{
		GVK: policyv1.SchemeGroupVersion.WithKind("PodDisruptionBudget"), Resource: "poddisruptionbudgets", Singular: "poddisruptionbudget",
		ShortNames: []string{"pdb"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *policyv1.PodDisruptionBudget { return &policyv1.PodDisruptionBudget{} },
	func() runtime.Object { return &policyv1.PodDisruptionBudgetList{} },
	strategy[*policyv1.PodDisruptionBudget]{
		name:      pathSegmentName,
		create:    func(b *policyv1.PodDisruptionBudget) { b.Status = policyv1.PodDisruptionBudgetStatus{} },
		setStatus: func(dst, src *policyv1.PodDisruptionBudget) { dst.Status = src.Status },
		spec:      func(b *policyv1.PodDisruptionBudget) any { return b.Spec },
		validate:  validateDisruptionBudget,
		validateStatusUpdate: func(n, _ *policyv1.PodDisruptionBudget) (errs field.ErrorList) {
			s := &n.Status
			for _, c := range []statusCount{{"disruptionsAllowed", s.DisruptionsAllowed}, {"currentHealthy", s.CurrentHealthy}, {"desiredHealthy", s.DesiredHealthy}, {"expectedPods", s.ExpectedPods}} {
				errs = append(errs, validateCounts(c)...)
			}
			return errs
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Min Available", "string", "The minimum number of pods that must be available."),
			table.Column("Max Unavailable", "string", "The maximum number of pods that may be unavailable."),
			table.Column("Allowed Disruptions", "integer", "Calculated number of pods that may be disrupted at this time."),
			table.AgeColumn,
		},
		row: func(b *policyv1.PodDisruptionBudget, now time.Time) []any {
			return []any{b.Name, orNA(b.Spec.MinAvailable), orNA(b.Spec.MaxUnavailable), int64(b.Status.DisruptionsAllowed), table.Age(b.CreationTimestamp, now)}
		},
	},
)

func orNA(n *intstr.IntOrString) string {
	if n == nil {
		return "N/A"
	}
	return n.String()
}

func validateDisruptionBudget(b *policyv1.PodDisruptionBudget) field.ErrorList {
	var errs field.ErrorList
	if b.Spec.MinAvailable != nil && b.Spec.MaxUnavailable != nil {
		errs = append(errs, field.Invalid(specPath, "", "minAvailable and maxUnavailable cannot be both set"))
	}
	for name, n := range map[string]*intstr.IntOrString{"minAvailable": b.Spec.MinAvailable, "maxUnavailable": b.Spec.MaxUnavailable} {
		if n != nil {
			_, bad := validate.IntOrPercentUpTo100(n, specPath.Child(name))
			errs = append(errs, bad...)
		}
	}
	if p := b.Spec.UnhealthyPodEvictionPolicy; p != nil {
		errs = append(errs, validate.OneOf(*p, []policyv1.UnhealthyPodEvictionPolicyType{policyv1.IfHealthyBudget, policyv1.AlwaysAllow}, specPath.Child("unhealthyPodEvictionPolicy"))...)
	}
	return append(errs, metav1validation.ValidateLabelSelector(b.Spec.Selector, metav1validation.LabelSelectorValidationOptions{}, specPath.Child("selector"))...)
}
