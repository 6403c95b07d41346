package controllers

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

var templateKinds = []string{resDeployments, resReplicaSets, resReplicationControllers, resStatefulSets, resDaemonSets, resJobs, resCronJobs}

// templateController returns the controller that checks pod templates against admission.
func templateController(c *Config) controller {
	return controller{
		name:    "templates",
		period:  6 * c.ReplicationPeriod,
		kicks:   kicksTemplates,
		affects: affectsTemplates,
		sweeps:  templateKinds,
		plan:    planTemplates,
	}
}

// planTemplates warns of workloads whose next pod admission would refuse. An upgrade or a new
// policy leaves running pods alone, so without this the first sign would be a lost pod.
func planTemplates(w *world) (*plan, error) {
	p := &plan{}
	for _, kind := range templateKinds {
		for owner := range each[object](w, p, kind) {
			template, inUse := templateInUse(owner)
			if !inUse || owner.GetDeletionTimestamp() != nil || !w.live(owner.GetNamespace()) {
				continue
			}
			template = template.DeepCopy()
			pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
			pod.Namespace, pod.Name = owner.GetNamespace(), owner.GetName()
			pod.OwnerReferences = nil
			ownedBy(pod, owner)
			if err := w.draftPod(pod); err == nil {
				p.add((&change{}).dryRunCreate(pod))
			} else {
				err = fmt.Errorf("its pods cannot be replaced; change the template or the policy, or create the missing object: %w", err)
				p.problem(describe(owner, err))
				p.add(w.trouble(owner, report{source: "template-controller", reason: "TemplateNotAdmitted", message: err.Error()}))
			}
		}
	}
	return p, w.err
}

func affectsTemplates(i *impact) {
	if slices.Contains(templateKinds, i.key.Resource) {
		inUse := func(owner object) bool { _, yes := templateInUse(owner); return yes }
		if o := versions[object](i); len(o) < 2 || o[0].GetGeneration() != o[1].GetGeneration() || inUse(o[0]) != inUse(o[1]) {
			i.add(i.key)
		}
	}
	if !kicksTemplates(i.Event) {
		return
	}
	namespace := i.key.Namespace
	if i.key.Resource == resNamespaces {
		namespace = i.key.Name
	}
	for _, kind := range templateKinds {
		i.addAll(i.view.List(kind, namespace))
	}
}

// templateInUse returns a workload's pod template, and whether it has pods to lose or runs to come.
func templateInUse(owner object) (*corev1.PodTemplateSpec, bool) {
	switch o := owner.(type) {
	case *appsv1.Deployment:
		return &o.Spec.Template, o.Status.Replicas > 0
	case *appsv1.ReplicaSet:
		return &o.Spec.Template, o.Status.Replicas > 0
	case *corev1.ReplicationController:
		return o.Spec.Template, o.Status.Replicas > 0 && o.Spec.Template != nil
	case *appsv1.StatefulSet:
		return &o.Spec.Template, o.Status.Replicas > 0
	case *appsv1.DaemonSet:
		return &o.Spec.Template, o.Status.CurrentNumberScheduled > 0
	case *batchv1.Job:
		return &o.Spec.Template, o.Status.Active > 0
	case *batchv1.CronJob:
		return &o.Spec.JobTemplate.Spec.Template, !ptr.Deref(o.Spec.Suspend, false)
	}
	return nil, false
}

// kicksTemplates selects the changes that can make admission stricter.
func kicksTemplates(e fsm.Event) bool {
	switch e.Object.Key.Resource {
	case resRuntimeClasses, resLimitRanges:
		return true
	case resNamespaces, resServiceAccounts:
		return e.Prev != nil
	}
	return e.Object.Key == resource.PodTokensKey
}
