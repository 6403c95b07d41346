package resource

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// ErrQuota is wrapped when a ResourceQuota does not allow an object.
var ErrQuota = errors.New("exceeded quota")

// Charges is ResourceQuota admission for the objects of one command in one namespace. The command must
// write the new usage, with a precondition on each quota's revision, so that concurrent creates cannot
// exceed a quota.
type Charges struct {
	d       *Decoder
	v       *fsm.View
	now     time.Time
	quotas  []quotaCharge
	charged int
	recount func(*corev1.ResourceQuota, time.Time) *corev1.ResourceQuota
}

// quotaCharge is a quota and what a command charges to it.
type quotaCharge struct {
	quota *corev1.ResourceQuota // as it is stored
	// used is the usage before the command. The stored value may be too high, because a deletion does
	// not lower it at once; recounted is true once it was computed anew.
	used      corev1.ResourceList
	recounted bool
	pending   corev1.ResourceList
}

// NewCharges reads the quotas of a namespace from a view.
func NewCharges(d *Decoder, v *fsm.View, namespace string, now time.Time) (*Charges, error) {
	quotas, err := List[*corev1.ResourceQuota](d, v, resourceQuotaKind.GroupResource(), namespace)
	c := &Charges{d: d, v: v, now: now}
	for _, q := range quotas {
		c.quotas = append(c.quotas, quotaCharge{quota: q, used: q.Status.Used})
	}
	return c, err
}

// RecountWith replaces CountQuota, which scans the namespace. The function must count a state
// that is at least as new as the view.
func (c *Charges) RecountWith(count func(*corev1.ResourceQuota, time.Time) *corev1.ResourceQuota) {
	c.recount = count
}

// Clone returns a copy that is charged independently.
func (c *Charges) Clone() *Charges {
	copied := *c
	copied.quotas = slices.Clone(c.quotas)
	return &copied
}

// Charged increases whenever an object is charged to a quota.
func (c *Charges) Charged() int { return c.charged }

func (c *Charges) count(q *corev1.ResourceQuota) (*corev1.ResourceQuota, error) {
	if c.recount != nil {
		return c.recount(q, c.now), nil
	}
	return CountQuota(c.d, c.v, q, c.now)
}

// Add charges for an object that replaces old; old is nil if it is new. After an error
// nothing is charged for it.
func (c *Charges) Add(obj, old runtime.Object) (err error) {
	before := slices.Clone(c.quotas)
	defer func() {
		if err != nil {
			c.quotas = before
		}
	}()
	for i := range c.quotas {
		a := &c.quotas[i]
		if former, isPod := old.(*corev1.Pod); old == nil || isPod && !inScopes(a.quota, former) {
			if names := unspecifiedResources(a.quota, obj); len(names) > 0 {
				err := fmt.Errorf("%w: %s: each container must specify %s", ErrQuota, a.quota.Name, strings.Join(names, ","))
				return wire.WithCause(err, wire.CauseQuotaRequests)
			}
		}
		wanted := quotaUsage(a.quota, obj, c.now)
		if old != nil {
			for name, had := range quotaUsage(a.quota, old, c.now) {
				more := wanted[name]
				more.Sub(had)
				wanted[name] = more
			}
		}
		maps.DeleteFunc(wanted, func(_ corev1.ResourceName, q apiresource.Quantity) bool { return q.Sign() <= 0 })
		if len(wanted) == 0 {
			continue
		}
		if err := c.charge(a, wanted); err != nil {
			return err
		}
	}
	return nil
}

// charge adds to a quota's pending usage. It recounts the real usage before it rejects.
func (c *Charges) charge(a *quotaCharge, wanted corev1.ResourceList) error {
	known := a.recounted || apiequality.Semantic.DeepEqual(a.quota.Spec.Hard, a.quota.Status.Hard)
	if !known || !a.recounted && len(a.exceeded(wanted)) > 0 {
		counted, err := c.count(a.quota)
		if err != nil {
			return err
		}
		a.used, a.recounted = counted.Status.Used, true
	}
	if over := a.exceeded(wanted); len(over) > 0 {
		err := fmt.Errorf("%w: %s, requested: %s, used: %s, limited: %s", ErrQuota, a.quota.Name,
			formatResources(wanted, over), formatResources(resourcelist.Sum(a.used, a.pending), over), formatResources(a.quota.Spec.Hard, over))
		return wire.WithCause(err, wire.CauseQuota)
	}
	a.pending = resourcelist.Sum(a.pending, wanted)
	c.charged++
	return nil
}

// exceeded lists the limits that the additional usage would exceed.
func (a *quotaCharge) exceeded(wanted corev1.ResourceList) (names []corev1.ResourceName) {
	total := resourcelist.Sum(a.used, a.pending, wanted)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if used := total[name]; used.Cmp(a.quota.Spec.Hard[name]) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// Each calls do for every quota that is charged, with its stored and its updated version.
func (c *Charges) Each(do func(before, after *corev1.ResourceQuota)) {
	for i := range c.quotas {
		if a := &c.quotas[i]; len(a.pending) > 0 {
			after := a.quota.DeepCopy()
			after.Status = corev1.ResourceQuotaStatus{Hard: a.quota.Spec.Hard.DeepCopy(), Used: resourcelist.Sum(a.used, a.pending)}
			do(a.quota, after)
		}
	}
}

// formatResources prints a part of a list: "cpu=2,pods=1".
func formatResources(list corev1.ResourceList, names []corev1.ResourceName) string {
	var parts []string
	for _, name := range names {
		quantity := list[name]
		parts = append(parts, fmt.Sprintf("%s=%s", name, quantity.String()))
	}
	return strings.Join(parts, ",")
}

// unspecifiedResources lists the CPU and memory entries of a quota for which a pod specifies no
// amount, so that its usage is unknown.
func unspecifiedResources(q *corev1.ResourceQuota, obj runtime.Object) (names []string) {
	pod, ok := obj.(*corev1.Pod)
	if !ok || !inScopes(q, pod) {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		wanted := podResource(name)
		if wanted != corev1.ResourceCPU && wanted != corev1.ResourceMemory {
			continue
		}
		states := func(r *corev1.ResourceRequirements) bool {
			list := r.Requests
			if strings.HasPrefix(string(name), limitsPrefix) {
				list = r.Limits
			}
			_, said := list[wanted]
			return said
		}
		missing := false
		podspec.EachContainer(&pod.Spec, func(c *corev1.Container) { missing = missing || !states(&c.Resources) })
		if missing && (pod.Spec.Resources == nil || !states(pod.Spec.Resources)) {
			names = append(names, string(name))
		}
	}
	return names
}
