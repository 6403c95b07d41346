// Package podtemplate warns about running workloads whose next pod would fail admission.
package podtemplate

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Kinds are the resources that have a pod template.
var Kinds = []string{res.Deployments, res.ReplicaSets, res.ReplicationControllers, res.StatefulSets, res.DaemonSets, res.Jobs, res.CronJobs}

// Controller returns the controller that checks pod templates against admission.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:    "templates",
		Period:  6 * c.ReplicationPeriod,
		Kicks:   kicks,
		Affects: affects,
		Sweeps:  Kinds,
		Plan:    Plan,
	}
}

// Plan warns of workloads whose next pod admission would refuse. An upgrade or a new
// policy leaves running pods alone, so without this the first sign would be a lost pod.
func Plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for _, kind := range Kinds {
		for owner := range plan.Each[plan.Object](w, p, kind) {
			template, inUse := templateInUse(owner)
			if !inUse || owner.GetDeletionTimestamp() != nil || !w.NamespaceActive(owner.GetNamespace()) {
				continue
			}
			template = template.DeepCopy()
			pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
			pod.Namespace, pod.Name = owner.GetNamespace(), owner.GetName()
			pod.OwnerReferences = nil
			plan.SetController(pod, owner)
			if err := podcontrol.DraftPod(w, pod); err == nil {
				p.Add((&plan.Change{}).DryRunCreate(pod))
			} else {
				err = fmt.Errorf("its pods cannot be replaced; change the template or the policy, or create the missing object: %w", err)
				p.AddProblem(plan.ObjectError(owner, err))
				p.Add(w.WarnBlocked(owner, plan.Event{Source: "template-controller", Reason: "TemplateNotAdmitted", Message: err.Error()}))
			}
		}
	}
	return p, w.Err
}

func affects(i *plan.Impact) {
	if slices.Contains(Kinds, i.Key.Resource) {
		inUse := func(owner plan.Object) bool { _, yes := templateInUse(owner); return yes }
		if o := plan.Versions[plan.Object](i); len(o) < 2 || o[0].GetGeneration() != o[1].GetGeneration() || inUse(o[0]) != inUse(o[1]) {
			i.Add(i.Key)
		}
	}
	if !kicks(i.Event) {
		return
	}
	namespace := i.Key.Namespace
	if i.Key.Resource == res.Namespaces {
		namespace = i.Key.Name
	}
	for _, kind := range Kinds {
		i.AddAll(i.View.List(kind, namespace))
	}
}

// templateInUse returns a workload's pod template, and whether it has pods to lose or runs to come.
func templateInUse(owner plan.Object) (*corev1.PodTemplateSpec, bool) {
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

// kicks selects the changes that can make admission stricter.
func kicks(e fsm.Event) bool {
	switch e.Object.Key.Resource {
	case res.RuntimeClasses, res.LimitRanges:
		return true
	case res.Namespaces, res.ServiceAccounts:
		return e.Prev != nil
	}
	return e.Object.Key == resource.PodTokensKey
}
