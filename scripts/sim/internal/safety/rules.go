package safety

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// lag is how long after a decision its command may be committed. What the decision has read without a
// precondition can have changed in that time.
const lag = 30 * time.Second

var watched = map[string]bool{
	"pods": true, "nodes": true, "services": true, "events": true, "replicasets.apps": true, "deployments.apps": true, "poddisruptionbudgets.policy": true,
}

// rules judge each change by the state before it.
type rules struct {
	trace   *trace.Trace
	objects map[types.UID]runtime.Object
	outages map[string]*outage      // by machine
	judged  map[string]time.Time    // when a node last had a verdict
	healthy map[types.UID]endOfLife // pods that were healthy once
}

type outage struct {
	active int
	ended  time.Time
}

// endOfLife says when a pod stopped being healthy. It is zero while it is.
type endOfLife struct {
	pod *corev1.Pod
	at  time.Time
}

func newRules(t *trace.Trace) *rules {
	return &rules{trace: t, objects: map[types.UID]runtime.Object{}, outages: map[string]*outage{}, judged: map[string]time.Time{}, healthy: map[types.UID]endOfLife{}}
}

func (r *rules) reset() { clear(r.objects) }

func (r *rules) outage(name string) *outage {
	if r.outages[name] == nil {
		r.outages[name] = &outage{}
	}
	return r.outages[name]
}

func get[T runtime.Object](r *rules, uid types.UID) T {
	obj, _ := r.objects[uid].(T)
	return obj
}

func all[T runtime.Object](r *rules) (list []T) {
	for _, obj := range r.objects {
		if typed, ok := obj.(T); ok {
			list = append(list, typed)
		}
	}
	return list
}

func ownerOf(obj metav1.Object) types.UID {
	if owner := metav1.GetControllerOf(obj); owner != nil {
		return owner.UID
	}
	return ""
}

func (r *rules) store(obj runtime.Object, deleted bool) {
	uid := obj.(metav1.Object).GetUID()
	if old := get[*corev1.Node](r, uid); old != nil && wire.VerdictOf(old) != wire.Reachable {
		r.judged[old.Name] = time.Now()
	}
	if pod, ok := obj.(*corev1.Pod); ok {
		if was, known := r.healthy[uid]; !deleted && resource.Healthy(pod) && pod.DeletionTimestamp == nil {
			r.healthy[uid] = endOfLife{pod: pod}
		} else if isEvicted(pod) {
			delete(r.healthy, uid)
		} else if known && was.at.IsZero() {
			r.healthy[uid] = endOfLife{pod, time.Now()}
		}
	}
	if r.objects[uid] = obj; deleted {
		delete(r.objects, uid)
	}
}

func (r *rules) check(obj runtime.Object) {
	switch obj := obj.(type) {
	case *corev1.Node:
		r.checkVerdict(obj)
	case *appsv1.ReplicaSet:
		r.checkSurge(obj)
	case *corev1.Service:
		r.checkAddresses(obj)
	case *corev1.Pod:
		switch old := get[*corev1.Pod](r, obj.UID); {
		case old == nil:
			r.checkReplicas(obj)
		case old.Spec.NodeName != "" && old.Spec.NodeName != obj.Spec.NodeName:
			r.trace.Failf("one binding", "pod %s is bound to %q after %q", obj.Name, obj.Spec.NodeName, old.Spec.NodeName)
		case old.DeletionTimestamp == nil && resource.Healthy(old) && isEvicted(obj):
			r.checkBudgets(obj)
		}
	}
}

// checkVerdict: only a machine that has lost its power or a link gets the early verdict.
func (r *rules) checkVerdict(node *corev1.Node) {
	old := get[*corev1.Node](r, node.UID)
	if old == nil || wire.VerdictOf(old) != wire.Reachable || wire.VerdictOf(node) == wire.Reachable {
		return
	}
	r.trace.Count("early verdicts")
	if o := r.outage(node.Name); o.active == 0 && time.Since(o.ended) > lag {
		r.trace.Failf("verdict", "node %s is reachable, but its verdict is %s", node.Name, wire.VerdictOf(node))
	}
}

// checkAddresses: no two Services have the same cluster IP or VIP.
func (r *rules) checkAddresses(service *corev1.Service) {
	for _, other := range all[*corev1.Service](r) {
		for _, ip := range addressesOf(other) {
			if other.UID != service.UID && slices.Contains(addressesOf(service), ip) {
				r.trace.Failf("one address", "the Services %s and %s both have %s", service.Name, other.Name, ip)
			}
		}
	}
}

func addressesOf(service *corev1.Service) []string {
	ips := slices.Clone(service.Spec.ClusterIPs) // the workloads have no headless Service
	for _, ingress := range service.Status.LoadBalancer.Ingress {
		ips = append(ips, ingress.IP)
	}
	return ips
}

// checkSurge: a ReplicaSet grows only within its Deployment's replicas and maxSurge.
func (r *rules) checkSurge(set *appsv1.ReplicaSet) {
	d, total := get[*appsv1.Deployment](r, ownerOf(set)), *set.Spec.Replicas
	if old := get[*appsv1.ReplicaSet](r, set.UID); d == nil || total == 0 || old != nil && total <= *old.Spec.Replicas {
		return
	}
	for _, other := range all[*appsv1.ReplicaSet](r) {
		if other.UID != set.UID && ownerOf(other) == d.UID {
			total += *other.Spec.Replicas
		}
	}
	limit := *d.Spec.Replicas
	if rolling := d.Spec.Strategy.RollingUpdate; rolling != nil {
		limit += rolling.MaxSurge.IntVal // the workloads use no percentages
	}
	if total > limit {
		r.trace.Failf("surge", "%s grows, so that Deployment %s has %d replicas with a limit of %d", set.Name, d.Name, total, limit)
	}
}

// checkReplicas: a ReplicaSet creates no pod beyond its replicas. Pods that move, or whose node has
// a verdict, do not count, unless the Deployment allows no surge.
func (r *rules) checkReplicas(created *corev1.Pod) {
	set := get[*appsv1.ReplicaSet](r, ownerOf(created))
	if set == nil {
		return
	}
	d := get[*appsv1.Deployment](r, ownerOf(set))
	surges := d == nil || d.Spec.Strategy.RollingUpdate != nil && d.Spec.Strategy.RollingUpdate.MaxSurge.String() != "0"
	count := int32(1)
	for _, pod := range all[*corev1.Pod](r) {
		active := pod.DeletionTimestamp == nil && pod.Status.Phase != corev1.PodFailed && pod.Status.Phase != corev1.PodSucceeded
		if ownerOf(pod) == set.UID && active && (!surges || !resource.MoveOf(pod).InFlight() && !r.hadVerdict(pod.Spec.NodeName)) {
			count++
		}
	}
	if count > *set.Spec.Replicas {
		r.trace.Failf("replicas", "%s is pod %d of a ReplicaSet with %d replicas", created.Name, count, *set.Spec.Replicas)
	}
}

func (r *rules) hadVerdict(name string) bool {
	return time.Since(r.judged[name]) < lag ||
		slices.ContainsFunc(all[*corev1.Node](r), func(n *corev1.Node) bool { return n.Name == name && wire.VerdictOf(n) != wire.Reachable })
}

func isEvicted(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp != nil && slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Reason == "EvictionByEvictionAPI"
	})
}

// checkBudgets: evictions never take more than a budget allows. A pod that has just failed by itself still counts.
func (r *rules) checkBudgets(evicted *corev1.Pod) {
	r.trace.Count("evictions")
	for _, b := range all[*policyv1.PodDisruptionBudget](r) {
		selects := func(pod *corev1.Pod) bool {
			return pod.Namespace == b.Namespace && labels.SelectorFromSet(b.Spec.Selector.MatchLabels).Matches(labels.Set(pod.Labels))
		}
		left := int32(0)
		for uid, h := range r.healthy {
			if uid != evicted.UID && selects(h.pod) && (h.at.IsZero() || time.Since(h.at) < lag) {
				left++
			}
		}
		if selects(evicted) && left < b.Spec.MinAvailable.IntVal && !r.hadVerdict(evicted.Spec.NodeName) {
			r.trace.Failf("budget", "the eviction of %s leaves %d healthy pods, and %s needs %d", evicted.Name, left, b.Name, b.Spec.MinAvailable.IntVal)
		}
	}
}

// PodNames returns the names of the pods with the label app, in order.
func (c *Checker) PodNames(app string) (names []string) {
	for _, pod := range all[*corev1.Pod](c.rules) {
		if pod.Labels["app"] == app {
			names = append(names, pod.Name)
		}
	}
	slices.Sort(names)
	return names
}
