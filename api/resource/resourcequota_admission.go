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
	"github.com/shepherd-project/shepherd/fsm"
)

// ErrQuota is wrapped when a ResourceQuota does not allow an object.
var ErrQuota = errors.New("exceeded quota")

// Charges are what the objects of one command take from the quotas of their namespace. The
// command has to write the new counts, if the quotas have not changed since. So many who
// create at the same time never get more than there is.
type Charges struct {
	d        *Decoder
	v        *fsm.View
	now      time.Time
	accounts []account
	charged  int
	recount  func(*corev1.ResourceQuota, time.Time) *corev1.ResourceQuota
}

// account is a quota and what a command takes from it.
type account struct {
	quota *corev1.ResourceQuota // as it is stored
	// used is what others have. The stored number may be too high, since nobody lowers it
	// at once when something is deleted; counted says that it was counted anew.
	used    corev1.ResourceList
	counted bool
	taken   corev1.ResourceList
}

// NewCharges begins with the quotas of a namespace in that state.
func NewCharges(d *Decoder, v *fsm.View, namespace string, now time.Time) (*Charges, error) {
	quotas, err := List[*corev1.ResourceQuota](d, v, resourceQuotaKind.GroupResource(), namespace)
	c := &Charges{d: d, v: v, now: now}
	for _, q := range quotas {
		c.accounts = append(c.accounts, account{quota: q, used: q.Status.Used})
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
	copied.accounts = slices.Clone(c.accounts)
	return &copied
}

// Charged grows whenever an object takes something from a quota.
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
	before := slices.Clone(c.accounts)
	defer func() {
		if err != nil {
			c.accounts = before
		}
	}()
	for i := range c.accounts {
		a := &c.accounts[i]
		if former, isPod := old.(*corev1.Pod); old == nil || isPod && !inScopes(a.quota, former) {
			if names := unspecified(a.quota, obj); len(names) > 0 {
				return fmt.Errorf("%w: %s: each container must specify %s", ErrQuota, a.quota.Name, strings.Join(names, ","))
			}
		}
		wanted := uses(a.quota, obj, c.now)
		if old != nil {
			for name, had := range uses(a.quota, old, c.now) {
				more := wanted[name]
				more.Sub(had)
				wanted[name] = more
			}
		}
		maps.DeleteFunc(wanted, func(_ corev1.ResourceName, q apiresource.Quantity) bool { return q.Sign() <= 0 })
		if len(wanted) == 0 {
			continue
		}
		if err := c.take(a, wanted); err != nil {
			return err
		}
	}
	return nil
}

// take charges the account. Before it refuses, it counts what is really used.
func (c *Charges) take(a *account, wanted corev1.ResourceList) error {
	known := a.counted || apiequality.Semantic.DeepEqual(a.quota.Spec.Hard, a.quota.Status.Hard)
	if !known || !a.counted && len(a.over(wanted)) > 0 {
		counted, err := c.count(a.quota)
		if err != nil {
			return err
		}
		a.used, a.counted = counted.Status.Used, true
	}
	if over := a.over(wanted); len(over) > 0 {
		return fmt.Errorf("%w: %s, requested: %s, used: %s, limited: %s", ErrQuota, a.quota.Name,
			some(wanted, over), some(resourcelist.Sum(a.used, a.taken), over), some(a.quota.Spec.Hard, over))
	}
	a.taken = resourcelist.Sum(a.taken, wanted)
	c.charged++
	return nil
}

// over lists the limits that would be exceeded with more in use.
func (a *account) over(wanted corev1.ResourceList) (names []corev1.ResourceName) {
	total := resourcelist.Sum(a.used, a.taken, wanted)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if used := total[name]; used.Cmp(a.quota.Spec.Hard[name]) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// Each calls do with every quota that is charged, and what it becomes.
func (c *Charges) Each(do func(before, after *corev1.ResourceQuota)) {
	for i := range c.accounts {
		if a := &c.accounts[i]; len(a.taken) > 0 {
			after := a.quota.DeepCopy()
			after.Status = corev1.ResourceQuotaStatus{Hard: a.quota.Spec.Hard.DeepCopy(), Used: resourcelist.Sum(a.used, a.taken)}
			do(a.quota, after)
		}
	}
}

// some prints a part of a list: "cpu=2,pods=1".
func some(list corev1.ResourceList, names []corev1.ResourceName) string {
	var parts []string
	for _, name := range names {
		quantity := list[name]
		parts = append(parts, fmt.Sprintf("%s=%s", name, quantity.String()))
	}
	return strings.Join(parts, ",")
}

// unspecified lists the limits of processors and memory that a pod says nothing about: its
// share of them is not known.
func unspecified(q *corev1.ResourceQuota, obj runtime.Object) (names []string) {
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
