package podspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
)

// computeResources can be resized.
var computeResources = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// HasResources reports whether a pod has pod-level requests or limits.
func HasResources(s *corev1.PodSpec) bool {
	return s.Resources != nil && len(s.Resources.Requests)+len(s.Resources.Limits) > 0
}

// containerTotals are the requests and limits of the containers that run at the same time.
func containerTotals(s *corev1.PodSpec) (requests, limits corev1.ResourceList) {
	pod, options := &corev1.Pod{Spec: *s}, resourcehelper.PodResourcesOptions{}
	return resourcehelper.AggregateContainerRequests(pod, options), resourcehelper.AggregateContainerLimits(pod, options)
}

// DefaultResources replaces a partial s.Resources with a complete copy.
func DefaultResources(s *corev1.PodSpec) {
	if !HasResources(s) {
		return
	}
	r := s.Resources.DeepCopy()
	s.Resources = r
	requests, limits := containerTotals(s)
	for name, limit := range limits {
		if _, requested := r.Requests[name]; resourcelist.IsHugePages(name) && !requested {
			resourcelist.Fill(&r.Limits, corev1.ResourceList{name: limit})
		}
	}
	for _, name := range computeResources {
		if request, ok := requests[name]; ok {
			resourcelist.Fill(&r.Requests, corev1.ResourceList{name: request})
		}
	}
	resourcelist.Fill(&r.Requests, r.Limits)
	for _, name := range computeResources {
		limit, limited := limits[name]
		EachContainer(s, func(c *corev1.Container) {
			own := c.Resources.Limits[name]
			limited = limited && !own.IsZero()
		})
		if limit.Cmp(r.Requests[name]) < 0 {
			limit = r.Requests[name]
		}
		if limited {
			resourcelist.Fill(&r.Limits, corev1.ResourceList{name: limit})
		}
	}
}

// ValidateResources checks spec.resources, and that the containers fit into them.
func ValidateResources(s *corev1.PodSpec, spec *field.Path) field.ErrorList {
	if !HasResources(s) {
		return nil
	}
	r, path := s.Resources, spec.Child("resources")
	errs := validateRequirements(r, path)
	check := func(kind string, own, total corev1.ResourceList) {
		for _, name := range slices.Sorted(maps.Keys(own)) {
			amount, needed, at := own[name], total[name], path.Child(kind).Key(string(name))
			switch {
			case !resourcehelper.IsSupportedPodLevelResource(name):
				errs = append(errs, field.NotSupported(at, name, []string{"cpu", "hugepages-*", "memory"}))
			case (kind == "requests" || resourcelist.IsHugePages(name)) && amount.Cmp(needed) < 0:
				errs = append(errs, field.Invalid(at, amount.String(), fmt.Sprintf("must be greater than or equal to aggregate container %s of %s", kind, needed.String())))
			}
		}
	}
	requests, limits := containerTotals(s)
	check("requests", r.Requests, requests)
	check("limits", r.Limits, limits)
	for i := range s.Containers {
		for name, own := range s.Containers[i].Resources.Limits {
			if limit, ok := r.Limits[name]; ok && own.Cmp(limit) > 0 {
				at := spec.Child("containers").Index(i).Child("resources", "limits").Key(string(name))
				errs = append(errs, field.Invalid(at, own.String(), "must be less than or equal to pod limits of "+limit.String()))
			}
		}
	}
	return errs
}

// ValidateRequestsFit checks that no container requests more than its limit. A valid template can break
// that rule through a LimitRange. The other rules are left out, because a stored template may be older than they.
func ValidateRequestsFit(s *corev1.PodSpec, spec *field.Path) (errs field.ErrorList) {
	check := func(list string, containers []corev1.Container) {
		for i := range containers {
			r := &containers[i].Resources
			for name, limit := range r.Limits {
				if request := r.Requests[name]; request.Cmp(limit) > 0 {
					at := spec.Child(list).Index(i).Child("resources", "requests").Key(string(name))
					errs = append(errs, field.Invalid(at, request.String(), fmt.Sprintf(
						"must be less than or equal to %s limit of %s; set a limit in the template, or raise the default of the namespace's LimitRange", name, limit.String())))
				}
			}
		}
	}
	check("initContainers", s.InitContainers)
	check("containers", s.Containers)
	// The text goes into the owner's status, which must not change with the order of a map.
	slices.SortFunc(errs, func(a, b *field.Error) int { return strings.Compare(a.Field, b.Field) })
	return errs
}

// validateRequirements checks a container's requests and limits.
func validateRequirements(r *corev1.ResourceRequirements, path *field.Path) field.ErrorList {
	errs := validateHugePages(r, path)
	limits, requests := path.Child("limits"), path.Child("requests")
	for name, quantity := range r.Limits {
		errs = append(errs, validateContainerResource(name, quantity, limits)...)
	}
	for name, quantity := range r.Requests {
		errs = append(errs, validateContainerResource(name, quantity, requests)...)
		at := requests.Key(string(name))
		limit, limited := r.Limits[name]
		switch {
		case !limited && !allowsOvercommit(name):
			errs = append(errs, field.Required(limits, "Limit must be set for non overcommitable resources"))
		case limited && !allowsOvercommit(name) && quantity.Cmp(limit) != 0:
			errs = append(errs, field.Invalid(at, quantity.String(), fmt.Sprintf("must be equal to %s limit of %s", name, limit.String())))
		case limited && quantity.Cmp(limit) > 0:
			errs = append(errs, field.Invalid(at, quantity.String(), fmt.Sprintf("must be less than or equal to %s limit of %s", name, limit.String())))
		}
	}
	return errs
}

// allowsOvercommit reports whether a node may promise more of the resource than
// it has.
func allowsOvercommit(name corev1.ResourceName) bool {
	return resourcelist.IsNative(name) && !strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix)
}

func validateContainerResource(name corev1.ResourceName, quantity resource.Quantity, path *field.Path) field.ErrorList {
	at := path.Key(string(name))
	return append(resourcelist.ValidateContainerResourceName(name, at), resourcelist.ValidateQuantity(name, quantity, at)...)
}
