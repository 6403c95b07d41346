package resource

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/fsm"
)

// PrepareForResize makes n the pod o with n's resources and resize policies, and validates the
// change. The caller owns n.
func PrepareForResize(n, o *corev1.Pod) field.ErrorList {
	asked, managed := n.Spec, n.ManagedFields
	o.DeepCopyInto(n)
	n.Spec.Resources, n.ManagedFields = asked.Resources, managed
	errs := slices.Concat(resizeContainers(&n.Spec, asked.InitContainers, true), resizeContainers(&n.Spec, asked.Containers, false))
	podKind.PrepareForUpdate(n, o)
	errs = append(errs, validatePodResize(n, o)...)
	if invalid := podKind.Validate(n); len(invalid) > 0 {
		invalid, _ = tolerate(invalid, podKind.Validate(o))
		errs = append(errs, invalid...)
	}
	return errs
}

// resizeContainers copies what a resize may change to the containers, or init containers, of s.
func resizeContainers(s *corev1.PodSpec, asked []corev1.Container, init bool) (errs field.ErrorList) {
	list, path := s.Containers, specPath.Child("containers")
	if init {
		list, path = s.InitContainers, specPath.Child("initContainers")
	}
	if len(asked) != len(list) {
		return field.ErrorList{field.Forbidden(path, "containers may not be added or removed on resize")}
	}
	for i := range list {
		c, at := &list[i], path.Index(i)
		if asked[i].Name != c.Name {
			return field.ErrorList{field.Forbidden(at.Child("name"), "containers may not be renamed or reordered on resize")}
		}
		errs = append(errs, validateResize(&asked[i].Resources, &c.Resources, at.Child("resources"))...)
		c.Resources, c.ResizePolicy = asked[i].Resources, asked[i].ResizePolicy
		errs = append(errs, validateResizePolicy(s, c, init, at.Child("resizePolicy"))...)
	}
	return errs
}

func validateResize(n, o *corev1.ResourceRequirements, path *field.Path) (errs field.ErrorList) {
	check := func(kind string, now, was corev1.ResourceList) {
		for _, name := range slices.Sorted(maps.Keys(sum(now, was))) {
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

// validateResizePolicy gives errors to a resize, but only warnings to a create: earlier releases
// accepted any policy.
func validateResizePolicy(s *corev1.PodSpec, c *corev1.Container, init bool, path *field.Path) field.ErrorList {
	errs := validateUnique(c.ResizePolicy, func(p corev1.ContainerResizePolicy) corev1.ResourceName { return p.ResourceName }, path)
	for i, p := range c.ResizePolicy {
		at := path.Index(i).Child("restartPolicy")
		errs = append(errs, validateOptional(&p.ResourceName, path.Index(i).Child("resourceName"), computeResources...)...)
		errs = append(errs, validateOptional(&p.RestartPolicy, at, corev1.NotRequired, corev1.RestartContainer)...)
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

var errResize = errors.New("cannot resize")

// CheckResize checks a resized pod against the servers, its node and its LimitRanges. See Refused.
func CheckResize(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	if v.Level() < fsm.LevelVolumes {
		return fmt.Errorf("%w until every server is upgraded; `sheepctl cluster status` shows which servers are behind", errResize)
	}
	node, bound, err := Get[*corev1.Node](d, v, "nodes", "", pod.Spec.NodeName)
	if err != nil {
		return err
	}
	if bound && nodefeature.Missing(node, nodefeature.Need{Feature: nodefeature.InPlaceResize}) != nil {
		return fmt.Errorf("%w: node %s lacks the feature %s; upgrade its agent, or replace the pod", errResize, node.Name, nodefeature.InPlaceResize)
	}
	// The status is the only record of the old size.
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if s.State.Running != nil && s.Resources == nil {
			return fmt.Errorf("%w: node %s has not reported the resources of container %s; try again when its status has them", errResize, pod.Spec.NodeName, s.Name)
		}
	}
	items, err := limitsOf(d, v, pod.Namespace)
	if err != nil {
		return err
	}
	return checkLimits(items, pod)
}

// validatePodResize checks the change of the pod-level resources, and that the QoS class stays.
func validatePodResize(n, o *corev1.Pod) (errs field.ErrorList) {
	if n.Spec.Resources != nil {
		was := corev1.ResourceRequirements{}
		if hasPodResources(&o.Spec) {
			was = *o.Spec.Resources
		} else if hasPodResources(&n.Spec) { // it inherits the containers' huge pages
			_, was.Limits = containerTotals(&o.Spec)
			maps.DeleteFunc(was.Limits, func(name corev1.ResourceName, _ apiresource.Quantity) bool { return !isHugePages(name) })
			was.Requests = was.Limits
		}
		errs = append(errs, validateResize(n.Spec.Resources, &was, specPath.Child("resources"))...)
		if fenceAfter(o) > 0 && was.Limits.Cpu().IsZero() && !n.Spec.Resources.Limits.Cpu().IsZero() {
			errs = append(errs, field.Forbidden(specPath.Child("resources", "limits").Key("cpu"),
				"a resize cannot give a fenced pod its first pod-level CPU limit, explicit or defaulted from its containers; replace the pod"))
		}
	}
	if now, was := qosClass(&n.Spec), cmp.Or(o.Status.QOSClass, qosClass(&o.Spec)); now != was {
		errs = append(errs, field.Invalid(specPath, now, fmt.Sprintf("Pod QOS Class may not change as a result of resizing; it is %s", was)))
	}
	return errs
}
