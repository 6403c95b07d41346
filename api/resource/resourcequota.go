package resource

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/podusage"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var resourceQuotaKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("ResourceQuota"), Resource: "resourcequotas", Singular: "resourcequota",
		ShortNames: []string{"quota"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *corev1.ResourceQuota { return &corev1.ResourceQuota{} },
	func() runtime.Object { return &corev1.ResourceQuotaList{} },
	strategy[*corev1.ResourceQuota]{
		defaults:  func(q *corev1.ResourceQuota) { resourcelist.Round(q.Spec.Hard) },
		create:    func(q *corev1.ResourceQuota) { q.Status = corev1.ResourceQuotaStatus{} },
		setStatus: func(dst, src *corev1.ResourceQuota) { dst.Status = src.Status },
		validate:  validateResourceQuota,
		validateStatusUpdate: func(n, _ *corev1.ResourceQuota) field.ErrorList {
			return append(resourcelist.Validate(n.Status.Hard, field.NewPath("status", "hard")), resourcelist.Validate(n.Status.Used, field.NewPath("status", "used"))...)
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Request", "string", "Request represents a minimum amount of cpu/memory that a container may consume."),
			table.Column("Limit", "string", "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node."),
			table.AgeColumn,
		},
		row: func(q *corev1.ResourceQuota, now time.Time) []any {
			var requests, limits []string
			for _, name := range slices.Sorted(maps.Keys(q.Status.Hard)) {
				used, hard := q.Status.Used[name], q.Status.Hard[name]
				cell := fmt.Sprintf("%s: %s/%s", name, used.String(), hard.String())
				if strings.HasPrefix(string(name), "limits.") {
					limits = append(limits, cell)
				} else {
					requests = append(requests, cell)
				}
			}
			return []any{q.Name, strings.Join(requests, ", "), strings.Join(limits, ", "), table.Age(q.CreationTimestamp, now)}
		},
	},
)

func validateResourceQuota(q *corev1.ResourceQuota) field.ErrorList {
	var errs field.ErrorList
	hard := specPath.Child("hard")
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		quantity, at := q.Spec.Hard[name], hard.Key(string(name))
		switch {
		case !isQuotaResource(name):
			errs = append(errs, field.Forbidden(at, "unsupported quota resource; supported: pods, cpu, memory, requests.*, limits.*, services, services.nodeports, services.loadbalancers, requests.storage, persistentvolumeclaims, both also for one class as in CLASS.storageclass.storage.k8s.io/requests.storage, and count/RESOURCE.GROUP for each kind"))
		case quantity.Sign() < 0:
			errs = append(errs, field.Invalid(at, quantity.String(), validate.NegativeMessage))
		case isIntegerQuota(name) && quantity.MilliValue()%1000 != 0:
			errs = append(errs, field.Invalid(at, quantity.String(), "must be an integer"))
		case hasScope(q, corev1.ResourceQuotaScopeVolumeAttributesClass) && quotaKind(name) != persistentVolumeClaimKind:
			errs = append(errs, field.Invalid(at, string(name), "scope VolumeAttributesClass is for PersistentVolumeClaims only"))
		case slices.ContainsFunc(scopesOf(q), isPodScope) && quotaKind(name) != podKind:
			errs = append(errs, field.Invalid(at, string(name), "a quota with scopes is for pods only, except with scope VolumeAttributesClass"))
		case hasScope(q, corev1.ResourceQuotaScopeBestEffort) && podResource(name) != "":
			errs = append(errs, field.Invalid(at, string(name), "scope BestEffort supports only the pod count"))
		}
	}
	for _, pair := range [][2]corev1.ResourceQuotaScope{
		{corev1.ResourceQuotaScopeBestEffort, corev1.ResourceQuotaScopeNotBestEffort},
		{corev1.ResourceQuotaScopeTerminating, corev1.ResourceQuotaScopeNotTerminating},
	} {
		if hasScope(q, pair[0]) && hasScope(q, pair[1]) {
			errs = append(errs, field.Invalid(specPath.Child("scopes"), pair, "conflicting scopes"))
		}
	}
	scopes := []corev1.ResourceQuotaScope{corev1.ResourceQuotaScopeTerminating, corev1.ResourceQuotaScopeNotTerminating,
		corev1.ResourceQuotaScopeBestEffort, corev1.ResourceQuotaScopeNotBestEffort, corev1.ResourceQuotaScopePriorityClass,
		corev1.ResourceQuotaScopeCrossNamespacePodAffinity, corev1.ResourceQuotaScopeVolumeAttributesClass}
	for _, s := range scopesOf(q) {
		at := specPath.Child("scopeSelector", "matchExpressions")
		errs = append(errs, validate.OneOf(s.ScopeName, scopes, at.Child("scopeName"))...)
		errs = append(errs, validate.OneOf(s.Operator, []corev1.ScopeSelectorOperator{corev1.ScopeSelectorOpIn, corev1.ScopeSelectorOpNotIn,
			corev1.ScopeSelectorOpExists, corev1.ScopeSelectorOpDoesNotExist}, at.Child("operator"))...)
		listed := s.Operator == corev1.ScopeSelectorOpIn || s.Operator == corev1.ScopeSelectorOpNotIn
		switch {
		case isPodScope(s) && s.ScopeName != corev1.ResourceQuotaScopePriorityClass && s.Operator != corev1.ScopeSelectorOpExists:
			errs = append(errs, field.Invalid(at.Child("operator"), s.Operator, "must be 'Exists' only when this scope is used"))
		case listed != (len(s.Values) > 0):
			errs = append(errs, field.Invalid(at.Child("values"), s.Values, "must be specified if and only if `operator` is 'In' or 'NotIn'"))
		}
	}
	return errs
}

func hasScope(q *corev1.ResourceQuota, scope corev1.ResourceQuotaScope) bool {
	return slices.ContainsFunc(scopesOf(q), func(s corev1.ScopedResourceSelectorRequirement) bool { return s.ScopeName == scope })
}

// scopesOf returns the scopes and the scope selector of a quota, all as selector requirements.
func scopesOf(q *corev1.ResourceQuota) []corev1.ScopedResourceSelectorRequirement {
	var all []corev1.ScopedResourceSelectorRequirement
	for _, scope := range q.Spec.Scopes {
		all = append(all, corev1.ScopedResourceSelectorRequirement{ScopeName: scope, Operator: corev1.ScopeSelectorOpExists})
	}
	if q.Spec.ScopeSelector != nil {
		all = append(all, q.Spec.ScopeSelector.MatchExpressions...)
	}
	return all
}

// inScopes reports whether the quota is for this pod.
func inScopes(q *corev1.ResourceQuota, pod *corev1.Pod) bool {
	for _, s := range scopesOf(q) {
		in := false
		switch s.ScopeName {
		case corev1.ResourceQuotaScopeTerminating:
			in = pod.Spec.ActiveDeadlineSeconds != nil
		case corev1.ResourceQuotaScopeNotTerminating:
			in = pod.Spec.ActiveDeadlineSeconds == nil
		case corev1.ResourceQuotaScopeBestEffort:
			in = QOSClass(&pod.Spec) == corev1.PodQOSBestEffort
		case corev1.ResourceQuotaScopeNotBestEffort:
			in = QOSClass(&pod.Spec) != corev1.PodQOSBestEffort
		case corev1.ResourceQuotaScopeCrossNamespacePodAffinity:
			in = podusage.HasCrossNamespaceAffinity(pod.Spec.Affinity)
		case corev1.ResourceQuotaScopePriorityClass:
			in = selectsClass(s, pod.Spec.PriorityClassName)
		}
		if !in {
			return false
		}
	}
	return true
}

func isPodScope(s corev1.ScopedResourceSelectorRequirement) bool {
	return s.ScopeName != corev1.ResourceQuotaScopeVolumeAttributesClass
}

// claimInScopes reports whether the quota is for this claim. While its VolumeAttributesClass
// changes, a claim counts for both classes.
func claimInScopes(q *corev1.ResourceQuota, claim *corev1.PersistentVolumeClaim) bool {
	classes := AttributesClassesOf(claim)
	if len(classes) == 0 {
		classes = []string{""}
	}
	for _, s := range scopesOf(q) {
		if isPodScope(s) || !slices.ContainsFunc(classes, func(class string) bool { return selectsClass(s, class) }) {
			return false
		}
	}
	return true
}

// selectsClass matches the name of a class; "" is none.
func selectsClass(s corev1.ScopedResourceSelectorRequirement, class string) bool {
	switch s.Operator {
	case corev1.ScopeSelectorOpIn:
		return slices.Contains(s.Values, class)
	case corev1.ScopeSelectorOpNotIn:
		return !slices.Contains(s.Values, class)
	case corev1.ScopeSelectorOpExists:
		return class != ""
	}
	return class == ""
}
