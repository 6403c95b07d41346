package workload

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

var checked = []string{
	"namespaces", "nodes", "pods", "deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch",
	"endpointslices.discovery.k8s.io", "poddisruptionbudgets.policy", "resourcequotas", "services", "horizontalpodautoscalers.autoscaling",
}

// state is one view, and what is wrong with it.
type state struct {
	objects map[types.UID]runtime.Object
	pods    []*corev1.Pod // those that have not finished
	errs    []error
}

func (s *state) need(ok bool, obj metav1.Object, format string, args ...any) {
	if !ok {
		s.errs = append(s.errs, fmt.Errorf("%T %s: %s", obj, obj.GetName(), fmt.Sprintf(format, args...)))
	}
}

// Converged returns nil if the state is the one that an undisturbed cluster reaches for its specs.
// running has the pods that really run, by node.
func (w *Workload) Converged(view *fsm.View, running map[string][]simnode.Pod) error {
	s := &state{objects: map[types.UID]runtime.Object{}}
	var objects []runtime.Object
	for _, name := range checked {
		for o := range view.List(name, "") {
			obj, err := w.decoder.Decode(o)
			if err != nil {
				return err
			}
			s.objects[types.UID(o.UID)], objects = obj, append(objects, obj)
			if pod, ok := obj.(*corev1.Pod); ok && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
				s.pods = append(s.pods, pod)
			}
		}
	}
	if count := view.Count("nodes", ""); count != len(w.Nodes) {
		return fmt.Errorf("there are %d nodes", count)
	}
	for _, obj := range objects {
		s.check(obj, len(w.Nodes))
	}
	s.checkContainers(running)
	return errors.Join(s.errs...)
}

func (s *state) check(obj runtime.Object, nodes int) {
	meta := obj.(metav1.Object)
	s.need(meta.GetDeletionTimestamp() == nil, meta, "it is still being deleted")
	if owner := metav1.GetControllerOf(meta); owner != nil && owner.Kind != "CronJob" && owner.Kind != "Service" {
		s.need(s.objects[owner.UID] != nil, meta, "its owner is gone")
	}
	switch o := obj.(type) {
	case *corev1.Node:
		ready := slices.ContainsFunc(o.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		})
		s.need(ready && len(o.Spec.Taints) == 0 && wire.VerdictOf(o) == wire.Reachable, o, "ready %t, taints %v, verdict %s", ready, o.Spec.Taints, wire.VerdictOf(o))
	case *appsv1.Deployment:
		st := o.Status
		s.checkSet(o, &o.Spec.Template, *o.Spec.Replicas, st.ObservedGeneration, st.Replicas, st.UpdatedReplicas, st.AvailableReplicas)
	case *appsv1.StatefulSet:
		st := o.Status
		s.checkSet(o, &o.Spec.Template, *o.Spec.Replicas, st.ObservedGeneration, st.Replicas, st.UpdatedReplicas, st.AvailableReplicas)
	case *appsv1.DaemonSet:
		st := o.Status
		s.checkSet(o, &o.Spec.Template, int32(nodes), st.ObservedGeneration, st.CurrentNumberScheduled, st.UpdatedNumberScheduled, st.NumberAvailable)
	case *batchv1.Job:
		complete := slices.ContainsFunc(o.Status.Conditions, func(c batchv1.JobCondition) bool {
			return c.Type == batchv1.JobComplete && c.Status == corev1.ConditionTrue
		})
		s.need(complete && o.Status.Succeeded == *o.Spec.Completions && o.Status.Active == 0, o, "its status is %+v", o.Status)
	case *policyv1.PodDisruptionBudget:
		s.need(int(o.Status.CurrentHealthy) == len(s.podsOf(o.Name)) && o.Status.DisruptionsAllowed == o.Status.CurrentHealthy-o.Spec.MinAvailable.IntVal, o, "its status is %+v", o.Status)
	case *corev1.ResourceQuota:
		pods := slices.DeleteFunc(slices.Clone(s.pods), func(p *corev1.Pod) bool { return p.Namespace != o.Namespace })
		s.need(o.Status.Used.Pods().Value() == int64(len(pods)), o, "it counts %v of %d pods", o.Status.Used.Pods(), len(pods))
	case *corev1.Service:
		s.need(o.Spec.Type != corev1.ServiceTypeLoadBalancer || len(o.Status.LoadBalancer.Ingress) == 1, o, "its status is %+v", o.Status)
	case *autoscalingv2.HorizontalPodAutoscaler:
		s.need(len(s.podsOf(o.Name)) == int(o.Spec.MaxReplicas), o, "its target has %d pods", len(s.podsOf(o.Name)))
	case *corev1.Namespace:
		if o.Name == Namespace {
			s.checkEndpoints(o, "web")
		}
	}
}

func (s *state) podsOf(app string) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(s.pods), func(p *corev1.Pod) bool { return p.Labels["app"] != app })
}

// checkSet: it has as many pods as it wants, all of its current template, and its status says so.
func (s *state) checkSet(set metav1.Object, template *corev1.PodTemplateSpec, want int32, generation int64, counts ...int32) {
	pods := s.podsOf(set.GetName())
	s.need(len(pods) == int(want), set, "it has %d of %d pods", len(pods), want)
	s.need(generation == set.GetGeneration() && slices.Min(counts) == want && slices.Max(counts) == want, set,
		"its status counts %v of %d pods, for generation %d of %d", counts, want, generation, set.GetGeneration())
	for _, pod := range pods {
		s.need(pod.Annotations["version"] == template.Annotations["version"], pod, "it has an old template")
	}
}

func (s *state) checkEndpoints(namespace *corev1.Namespace, service string) {
	var want, got []string
	for _, pod := range s.podsOf(service) {
		want = append(want, pod.Status.PodIP)
	}
	for _, obj := range s.objects {
		if slice, ok := obj.(*discoveryv1.EndpointSlice); ok && slice.Labels[discoveryv1.LabelServiceName] == service {
			for _, e := range slice.Endpoints {
				s.need(e.Conditions.Ready != nil && *e.Conditions.Ready, slice, "%v is not ready", e.Addresses)
				got = append(got, e.Addresses...)
			}
		}
	}
	slices.Sort(want)
	slices.Sort(got)
	s.need(slices.Equal(got, want), namespace, "Service %s has the endpoints %v, and its pods %v", service, got, want)
}

// checkContainers: the machines run exactly the pods that are bound to them.
func (s *state) checkContainers(running map[string][]simnode.Pod) {
	for _, pod := range s.pods {
		runs := slices.ContainsFunc(running[pod.Spec.NodeName], func(p simnode.Pod) bool { return p.UID == string(pod.UID) })
		s.need(runs && resource.Healthy(pod), pod, "on node %q it runs: %t, is ready: %t", pod.Spec.NodeName, runs, resource.Healthy(pod))
	}
	for _, node := range slices.Sorted(maps.Keys(running)) {
		for _, p := range running[node] {
			if !slices.ContainsFunc(s.pods, func(pod *corev1.Pod) bool { return string(pod.UID) == p.UID }) {
				s.errs = append(s.errs, fmt.Errorf("node %s runs %s, which is finished or gone", node, p.Name))
			}
		}
	}
}
