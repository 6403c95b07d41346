package resource

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/fsm"
)

// ErrLimits is wrapped when a pod asks for less or more than the LimitRanges of its
// namespace allow.
var ErrLimits = errors.New("LimitRange violated")

// UseLimits is LimitRanger admission: it sets the namespace's default requests and limits on the
// containers of a new pod, and checks the pod against the LimitRanges.
func UseLimits(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	items, err := limitsOf(d, v, pod.Namespace)
	if err != nil {
		return err
	}
	items(corev1.LimitTypeContainer, func(item *corev1.LimitRangeItem) {
		podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
			resourcelist.Fill(&c.Resources.Requests, c.Resources.Limits) // the container's own limits take precedence
			resourcelist.Fill(&c.Resources.Limits, item.Default)
			resourcelist.Fill(&c.Resources.Requests, item.DefaultRequest)
		})
	})
	return checkLimits(items, pod)
}

// limitItems visits the items of one type in the LimitRanges of a namespace.
type limitItems func(corev1.LimitType, func(*corev1.LimitRangeItem))

func checkLimits(items limitItems, pod *corev1.Pod) error {
	var violations []string
	items(corev1.LimitTypeContainer, func(item *corev1.LimitRangeItem) {
		podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
			violations = append(violations, limitViolations(item, c.Resources.Requests, c.Resources.Limits)...)
		})
	})
	items(corev1.LimitTypePod, func(item *corev1.LimitRangeItem) {
		pod, options := new(*pod), resourcehelper.PodResourcesOptions{}
		podspec.DefaultResources(&pod.Spec)
		violations = append(violations, limitViolations(item, resourcehelper.PodRequests(pod, options), resourcehelper.PodLimits(pod, options))...)
	})
	return limitsError(violations)
}

// UseClaimLimits is the admission of a new claim: it sets the default StorageClass, and checks the
// size against the namespace's LimitRanges. Everything that creates claims must call it.
func UseClaimLimits(d *Decoder, v *fsm.View, claim *corev1.PersistentVolumeClaim) error {
	if _, err := ChooseStorageClass(d, v, claim); err != nil {
		return err
	}
	items, err := limitsOf(d, v, claim.Namespace)
	if err != nil {
		return err
	}
	var violations []string
	items(corev1.LimitTypePersistentVolumeClaim, func(item *corev1.LimitRangeItem) {
		violations = append(violations, limitViolations(item, claim.Spec.Resources.Requests, claim.Spec.Resources.Requests)...)
	})
	return limitsError(violations)
}

// limitsOf reads the LimitRanges of a namespace.
func limitsOf(d *Decoder, v *fsm.View, namespace string) (limitItems, error) {
	ranges, err := List[*corev1.LimitRange](d, v, limitRangeKind.GroupResource(), namespace)
	return func(kind corev1.LimitType, do func(*corev1.LimitRangeItem)) {
		for _, r := range ranges {
			for i := range r.Spec.Limits {
				if r.Spec.Limits[i].Type == kind {
					do(&r.Spec.Limits[i])
				}
			}
		}
	}, err
}

func limitsError(violations []string) error {
	if len(violations) == 0 {
		return nil
	}
	return fmt.Errorf("%w: [%s]", ErrLimits, strings.Join(violations, ", "))
}

// limitViolations lists how requests and limits violate a LimitRange item, with the messages of Kubernetes.
func limitViolations(item *corev1.LimitRangeItem, requests, limits corev1.ResourceList) (violations []string) {
	add := func(format string, args ...any) { violations = append(violations, fmt.Sprintf(format, args...)) }
	upper := "limit"
	if item.Type == corev1.LimitTypePersistentVolumeClaim {
		upper = "request"
	}
	for _, name := range slices.Sorted(maps.Keys(item.Min)) {
		minimum := item.Min[name]
		if request, ok := requests[name]; !ok {
			add("minimum %s usage per %s is %s.  No request is specified", name, item.Type, minimum.String())
		} else if request.Cmp(minimum) < 0 {
			add("minimum %s usage per %s is %s, but request is %s", name, item.Type, minimum.String(), request.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(item.Max)) {
		maximum := item.Max[name]
		if limit, ok := limits[name]; !ok {
			add("maximum %s usage per %s is %s.  No %s is specified", name, item.Type, maximum.String(), upper)
		} else if limit.Cmp(maximum) > 0 {
			add("maximum %s usage per %s is %s, but %s is %s", name, item.Type, maximum.String(), upper, limit.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(item.MaxLimitRequestRatio)) {
		maximum, request, limit := item.MaxLimitRequestRatio[name], requests[name], limits[name]
		if request.IsZero() || limit.IsZero() {
			add("%s max limit to request ratio per %s is %s, but no request is specified or request is 0", name, item.Type, maximum.String())
		} else if ratio := limit.AsApproximateFloat64() / request.AsApproximateFloat64(); ratio > maximum.AsApproximateFloat64() {
			add("%s max limit to request ratio per %s is %s, but provided ratio is %f", name, item.Type, maximum.String(), ratio)
		}
	}
	return violations
}
