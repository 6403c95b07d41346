package podspec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/wire"
)

// ResizeContainers copies what a resize may change to the containers, or init containers, of s.
func ResizeContainers(s *corev1.PodSpec, requested []corev1.Container, init bool) (errs field.ErrorList) {
	list, path := s.Containers, specPath.Child("containers")
	if init {
		list, path = s.InitContainers, specPath.Child("initContainers")
	}
	if len(requested) != len(list) {
		return field.ErrorList{field.Forbidden(path, "containers may not be added or removed on resize")}
	}
	for i := range list {
		c, at := &list[i], path.Index(i)
		if requested[i].Name != c.Name {
			return field.ErrorList{field.Forbidden(at.Child("name"), "containers may not be renamed or reordered on resize")}
		}
		errs = append(errs, validateResourceChange(&requested[i].Resources, &c.Resources, at.Child("resources"))...)
		c.Resources, c.ResizePolicy = requested[i].Resources, requested[i].ResizePolicy
		errs = append(errs, ValidateResizePolicy(s, c, init, at.Child("resizePolicy"))...)
	}
	return errs
}

func validateResourceChange(n, o *corev1.ResourceRequirements, path *field.Path) (errs field.ErrorList) {
	check := func(kind string, now, was corev1.ResourceList) {
		for _, name := range slices.Sorted(maps.Keys(resourcelist.Sum(now, was))) {
			amount, kept := now[name]
			switch at := path.Child(kind).Key(string(name)); {
			case !kept:
				errs = append(errs, field.Forbidden(at, "resource "+kind+" cannot be removed"))
			case !slices.Contains(computeResources, name) && !amount.Equal(was[name]):
				errs = append(errs, field.Forbidden(at, "only cpu and memory resources are mutable"))
			}
		}
	}
	check("requests", n.Requests, o.Requests)
	check("limits", n.Limits, o.Limits)
	return errs
}

// ValidateResizePolicy checks a container's resizePolicy. Its errors reject a resize, but are only
// warnings on a create, because earlier releases accepted any policy.
func ValidateResizePolicy(s *corev1.PodSpec, c *corev1.Container, init bool, path *field.Path) field.ErrorList {
	errs := validate.Unique(c.ResizePolicy, func(p corev1.ContainerResizePolicy) corev1.ResourceName { return p.ResourceName }, path)
	for i, p := range c.ResizePolicy {
		at := path.Index(i).Child("restartPolicy")
		errs = append(errs, validate.OptionalOneOf(&p.ResourceName, path.Index(i).Child("resourceName"), computeResources...)...)
		errs = append(errs, validate.OptionalOneOf(&p.RestartPolicy, at, corev1.NotRequired, corev1.RestartContainer)...)
		switch {
		case p.RestartPolicy != corev1.RestartContainer:
		case s.RestartPolicy == corev1.RestartPolicyNever:
			errs = append(errs, field.Invalid(at, p.RestartPolicy, "must be 'NotRequired' when `restartPolicy` is 'Never'"))
		case init && ptr.Deref(c.RestartPolicy, "") != corev1.ContainerRestartPolicyAlways:
			errs = append(errs, field.Invalid(at, p.RestartPolicy, "must be 'NotRequired' for an init container that is not a sidecar"))
		}
	}
	return errs
}

// ValidateResize checks the change of the pod-level resources, and that the QoS class stays.
func ValidateResize(n, o *corev1.Pod) (errs field.ErrorList) {
	if n.Spec.Resources != nil {
		was := corev1.ResourceRequirements{}
		if HasResources(&o.Spec) {
			was = *o.Spec.Resources
		} else if HasResources(&n.Spec) { // it inherits the containers' huge pages
			_, was.Limits = containerTotals(&o.Spec)
			maps.DeleteFunc(was.Limits, func(name corev1.ResourceName, _ apiresource.Quantity) bool { return !resourcelist.IsHugePages(name) })
			was.Requests = was.Limits
		}
		errs = append(errs, validateResourceChange(n.Spec.Resources, &was, specPath.Child("resources"))...)
		if FenceAfter(o) > 0 && was.Limits.Cpu().IsZero() && !n.Spec.Resources.Limits.Cpu().IsZero() {
			errs = append(errs, field.Forbidden(specPath.Child("resources", "limits").Key("cpu"),
				"a resize cannot give a fenced pod its first pod-level CPU limit, explicit or defaulted from its containers; replace the pod"))
		}
	}
	if now, was := wire.QOSClass(&n.Spec), cmp.Or(o.Status.QOSClass, wire.QOSClass(&o.Spec)); now != was {
		errs = append(errs, field.Invalid(specPath, now, fmt.Sprintf("Pod QOS Class may not change as a result of resizing; it is %s", was)))
	}
	return errs
}
