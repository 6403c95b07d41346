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

// UseLimits gives the containers of a new pod the default requests and limits of its
// namespace, and checks the pod against the bounds.
func UseLimits(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	items, err := limitsOf(d, v, pod.Namespace)
	if err != nil {
		return err
	}
	items(corev1.LimitTypeContainer, func(item *corev1.LimitRangeItem) {
		podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
			resourcelist.Fill(&c.Resources.Requests, c.Resources.Limits) // what the container says itself comes first
			resourcelist.Fill(&c.Resources.Limits, item.Default)
			resourcelist.Fill(&c.Resources.Requests, item.DefaultRequest)
		})
	})
	return checkLimits(items, pod)
}

// limitItems visits the items of one type in the LimitRanges of a namespace.
type limitItems func(corev1.LimitType, func(*corev1.LimitRangeItem))

func checkLimits(items limitItems, pod *corev1.Pod) error {
	var broken []string
	items(corev1.LimitTypeContainer, func(item *corev1.LimitRangeItem) {
		podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
			broken = append(broken, outside(item, c.Resources.Requests, c.Resources.Limits)...)
		})
	})
	items(corev1.LimitTypePod, func(item *corev1.LimitRangeItem) {
		pod, options := new(*pod), resourcehelper.PodResourcesOptions{}
		podspec.DefaultPodResources(&pod.Spec)
		broken = append(broken, outside(item, resourcehelper.PodRequests(pod, options), resourcehelper.PodLimits(pod, options))...)
	})
	return limitsError(broken)
}

// UseClaimLimits chooses the StorageClass of a new claim that names none, and checks its size
// against the bounds of its namespace. Whoever makes claims has to ask.
func UseClaimLimits(d *Decoder, v *fsm.View, claim *corev1.PersistentVolumeClaim) error {
	if _, err := ChooseStorageClass(d, v, claim); err != nil {
		return err
	}
	items, err := limitsOf(d, v, claim.Namespace)
	if err != nil {
		return err
	}
	var broken []string
	items(corev1.LimitTypePersistentVolumeClaim, func(item *corev1.LimitRangeItem) {
		broken = append(broken, outside(item, claim.Spec.Resources.Requests, claim.Spec.Resources.Requests)...)
	})
	return limitsError(broken)
}

// limitsOf returns a function that goes through what the LimitRanges of a namespace say of
// one type.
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

func limitsError(broken []string) error {
	if len(broken) == 0 {
		return nil
	}
	return fmt.Errorf("%w: [%s]", ErrLimits, strings.Join(broken, ", "))
}

// outside lists how requests and limits break the bounds, in the words of Kubernetes.
func outside(item *corev1.LimitRangeItem, requests, limits corev1.ResourceList) (broken []string) {
	add := func(format string, args ...any) { broken = append(broken, fmt.Sprintf(format, args...)) }
	upper := "limit"
	if item.Type == corev1.LimitTypePersistentVolumeClaim {
		upper = "request"
	}
	for _, name := range slices.Sorted(maps.Keys(item.Min)) {
		least := item.Min[name]
		if request, ok := requests[name]; !ok {
			add("minimum %s usage per %s is %s.  No request is specified", name, item.Type, least.String())
		} else if request.Cmp(least) < 0 {
			add("minimum %s usage per %s is %s, but request is %s", name, item.Type, least.String(), request.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(item.Max)) {
		most := item.Max[name]
		if limit, ok := limits[name]; !ok {
			add("maximum %s usage per %s is %s.  No %s is specified", name, item.Type, most.String(), upper)
		} else if limit.Cmp(most) > 0 {
			add("maximum %s usage per %s is %s, but %s is %s", name, item.Type, most.String(), upper, limit.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(item.MaxLimitRequestRatio)) {
		most, request, limit := item.MaxLimitRequestRatio[name], requests[name], limits[name]
		if request.IsZero() || limit.IsZero() {
			add("%s max limit to request ratio per %s is %s, but no request is specified or request is 0", name, item.Type, most.String())
		} else if ratio := limit.AsApproximateFloat64() / request.AsApproximateFloat64(); ratio > most.AsApproximateFloat64() {
			add("%s max limit to request ratio per %s is %s, but provided ratio is %f", name, item.Type, most.String(), ratio)
		}
	}
	return broken
}
