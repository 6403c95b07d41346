package resource

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/resource/internal/podusage"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	countPrefix, requestsPrefix, limitsPrefix = "count/", "requests.", "limits."
	// classInfix separates the StorageClass from the resource in a quota name.
	classInfix = ".storageclass.storage.k8s.io/"
)

// legacyCountNames are the kinds that a quota may count without "count/".
var legacyCountNames = []string{"pods", "services", "secrets", "configmaps", "resourcequotas", "replicationcontrollers"}

// quotaKind returns the kind whose objects a name in a quota is about, or nil.
func quotaKind(name corev1.ResourceName) *Kind {
	text := string(name)
	if counted, ok := strings.CutPrefix(text, countPrefix); ok {
		if k := ByGroupResource(counted); k != nil && k.Namespaced {
			return k
		}
		return countedCustomKind(counted)
	}
	_, _, ofClaims := claimLimit(name)
	switch {
	case ofClaims:
		return persistentVolumeClaimKind
	case name == corev1.ResourceServicesNodePorts || name == corev1.ResourceServicesLoadBalancers:
		return serviceKind
	case slices.Contains(legacyCountNames, text):
		return ByGroupResource(text)
	case podResource(name) != "":
		return podKind
	}
	return nil
}

// countedCustomKind returns a kind for "plural.group", or nil if no CRD can have that name. The
// CRD need not exist yet.
func countedCustomKind(name string) *Kind {
	plural, group, _ := strings.Cut(name, ".")
	if !strings.Contains(group, ".") || ByGroupResource(name) != nil || len(validation.IsDNS1123Subdomain(name)) > 0 {
		return nil
	}
	return customKind(Kind{GVK: schema.GroupVersionKind{Group: group}, Resource: plural, Namespaced: true}, nil)
}

// isQuotaResource reports whether a quota may limit this.
func isQuotaResource(name corev1.ResourceName) bool { return quotaKind(name) != nil }

// podResource returns the resource of containers that a name in a quota sums up, or "".
func podResource(name corev1.ResourceName) corev1.ResourceName {
	text := string(name)
	resource, prefixed := strings.CutPrefix(text, requestsPrefix)
	if !prefixed {
		resource, prefixed = strings.CutPrefix(text, limitsPrefix)
	}
	native := resource == string(corev1.ResourceCPU) || resource == string(corev1.ResourceMemory) || resource == string(corev1.ResourceEphemeralStorage)
	if native || resourcelist.IsHugePages(corev1.ResourceName(resource)) || prefixed && strings.Contains(resource, "/") {
		return corev1.ResourceName(resource)
	}
	return ""
}

// claimLimit parses a quota name that limits the number or the size of claims. class is "" if it
// applies to all StorageClasses.
func claimLimit(name corev1.ResourceName) (what corev1.ResourceName, class string, ok bool) {
	class, rest, classed := strings.Cut(string(name), classInfix)
	if what = corev1.ResourceName(rest); !classed {
		what, class = name, ""
	}
	return what, class, classed == (class != "") && (what == corev1.ResourcePersistentVolumeClaims || what == corev1.ResourceRequestsStorage)
}

// QuotaDeadline returns the last instant at which a terminating pod uses quota, and false for other
// pods. Its node may be lost, and its replacement must not wait for quota.
func QuotaDeadline(pod *corev1.Pod) (time.Time, bool) {
	if pod.DeletionTimestamp == nil || pod.DeletionGracePeriodSeconds == nil {
		return time.Time{}, false
	}
	return pod.DeletionTimestamp.Add(time.Duration(*pod.DeletionGracePeriodSeconds) * time.Second), true
}

func isPastGracePeriod(pod *corev1.Pod, now time.Time) bool {
	deadline, terminating := QuotaDeadline(pod)
	return terminating && now.After(deadline)
}

// isIntegerQuota reports whether a quota name limits a count of objects or an extended resource.
func isIntegerQuota(name corev1.ResourceName) bool {
	what, _, ofClaims := claimLimit(name)
	return podResource(name) == "" && !(ofClaims && what == corev1.ResourceRequestsStorage) || strings.Contains(string(podResource(name)), "/")
}

// quotaUsage returns an object's usage of each of the quota's limits. Pods that have finished or are
// past their grace period count only towards count/pods. It may read only the fields that UsageShape
// keeps.
func quotaUsage(q *corev1.ResourceQuota, obj runtime.Object, now time.Time) corev1.ResourceList {
	k, out := ForObject(obj), corev1.ResourceList{}
	if k.alternate != nil { // quotas count the stored kind, whichever version the request used
		k = k.alternate.storage
	}
	pod, isPod := obj.(*corev1.Pod)
	if isPod && !inScopes(q, pod) {
		return out
	}
	if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok && !claimInScopes(q, claim) {
		return out
	}
	finished := isPod && (wire.PodFinished(pod) || isPastGracePeriod(pod, now))
	var requests, limits corev1.ResourceList
	if isPod && !finished {
		requests, limits = podusage.ForQuota(pod)
	}
	for name := range q.Spec.Hard {
		if k.custom && string(name) != countPrefix+k.GroupResource() || !k.custom && quotaKind(name) != k {
			continue
		}
		wanted := podResource(name)
		switch {
		case strings.HasPrefix(string(name), countPrefix):
			out[name] = *resource.NewQuantity(1, resource.DecimalSI)
		case finished:
		case wanted != "" && strings.HasPrefix(string(name), limitsPrefix):
			out[name] = limits[wanted]
		case wanted != "":
			out[name] = requests[wanted]
		case k == serviceKind:
			out[name] = *resource.NewQuantity(serviceCount(name, obj.(*corev1.Service)), resource.DecimalSI)
		case k == persistentVolumeClaimKind:
			out[name] = claimUsage(name, obj.(*corev1.PersistentVolumeClaim))
		default:
			out[name] = *resource.NewQuantity(1, resource.DecimalSI)
		}
	}
	return out
}

func serviceCount(name corev1.ResourceName, s *corev1.Service) int64 {
	switch name {
	case corev1.ResourceServicesLoadBalancers:
		if s.Spec.Type != corev1.ServiceTypeLoadBalancer {
			return 0
		}
	case corev1.ResourceServicesNodePorts:
		var count int64
		for _, port := range s.Spec.Ports {
			if servicespec.HasNodePorts(&s.Spec) && (port.NodePort != 0 || servicespec.AllocatesNodePorts(&s.Spec)) {
				count++
			}
		}
		return count
	}
	return 1
}

// claimUsage returns a claim's usage of one limit.
func claimUsage(name corev1.ResourceName, c *corev1.PersistentVolumeClaim) resource.Quantity {
	what, class, _ := claimLimit(name)
	switch {
	case class != "" && class != ClassOfClaim(c):
		return resource.Quantity{Format: resource.DecimalSI}
	case what == corev1.ResourceRequestsStorage:
		// A lowered request frees nothing while the larger expansion may still succeed.
		if allocated := c.Status.AllocatedResources.Storage(); allocated.Cmp(*c.Spec.Resources.Requests.Storage()) > 0 {
			return allocated.DeepCopy()
		}
		return c.Spec.Resources.Requests.Storage().DeepCopy()
	}
	return *resource.NewQuantity(1, resource.DecimalSI)
}

// CountQuota computes the status of a quota from the objects in a view.
func CountQuota(d *Decoder, v *fsm.View, q *corev1.ResourceQuota, now time.Time) (*corev1.ResourceQuota, error) {
	var failure error
	counted := SumQuota(q, now, func(k *Kind) iter.Seq2[runtime.Object, int64] {
		return func(yield func(runtime.Object, int64) bool) {
			for stored := range v.List(k.GroupResource(), q.Namespace) {
				obj, err := d.Decode(stored)
				if failure = cmp.Or(failure, err); err != nil || !yield(obj, 1) {
					return
				}
			}
		}
	})
	if failure != nil {
		return nil, failure
	}
	return counted, nil
}

// SumQuota computes the status of a quota from the objects of each kind in its namespace. Each object
// comes with the number of objects that it represents.
func SumQuota(q *corev1.ResourceQuota, now time.Time, objects func(*Kind) iter.Seq2[runtime.Object, int64]) *corev1.ResourceQuota {
	counted := q.DeepCopy()
	counted.Status = corev1.ResourceQuotaStatus{Hard: q.Spec.Hard.DeepCopy(), Used: corev1.ResourceList{}}
	var kinds []*Kind
	for name := range q.Spec.Hard {
		counted.Status.Used[name] = resource.Quantity{Format: resource.DecimalSI}
		if k := quotaKind(name); k != nil && !slices.Contains(kinds, k) {
			kinds = append(kinds, k)
		}
	}
	for _, k := range kinds {
		for obj, n := range objects(k) {
			for name, each := range quotaUsage(q, obj, now) {
				all, total := each.DeepCopy(), counted.Status.Used[name]
				all.Mul(n) // exact: beyond int64 it changes to arbitrary precision
				total.Add(all)
				counted.Status.Used[name] = total
			}
		}
	}
	return counted
}
