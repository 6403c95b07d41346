package resource

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/fsm"
)

// podOwners is what the controllers of a pod add to its Ties.
type podOwners struct {
	workload       metav1.Object      // the one that has the DataNodes, or nil
	deployment     *appsv1.Deployment // or nil
	noCopy         string             // why they allow no copy
	single         bool               // they want one replica
	several        bool               // they want several pods at once
	forbidsOverlap bool               // see ForbidsOverlap
}

func (o *podOwners) setReplicas(replicas *int32) {
	o.single = ptr.Deref(replicas, 1) == 1
	o.several = ptr.Deref(replicas, 1) > 1
}

const namesItsNode = "its template names its node"

func ownersOf(d *Decoder, v *fsm.View, pod *corev1.Pod) (podOwners, error) {
	ref := metav1.GetControllerOfNoCopy(pod)
	if ref == nil {
		return podOwners{}, nil
	}
	switch ref.Kind {
	case "ReplicaSet":
		return replicaSetOwners(d, v, pod)
	case "ReplicationController":
		return replicationControllerOwners(d, v, pod)
	case "StatefulSet":
		return statefulSetOwners(d, v, pod)
	case "Job":
		return jobOwners(d, v, pod)
	}
	return podOwners{}, nil
}

func replicaSetOwners(d *Decoder, v *fsm.View, pod *corev1.Pod) (o podOwners, err error) {
	set, found, err := liveController[*appsv1.ReplicaSet](d, v, replicaSetKind, pod)
	if !found {
		return o, err
	}
	replicas := set.Spec.Replicas
	o.workload = set
	o.deployment, found, err = liveController[*appsv1.Deployment](d, v, deploymentKind, set)
	if found {
		replicas = o.deployment.Spec.Replicas // a rollout splits them among its ReplicaSets
		o.workload = o.deployment
	}
	o.setReplicas(replicas)
	switch ref := metav1.GetControllerOfNoCopy(set); {
	case set.Spec.Template.Spec.NodeName != "":
		o.noCopy = namesItsNode
	case found && !allowsSurge(o.deployment):
		o.noCopy = "its Deployment allows no surge"
	case !found && ref != nil:
		o.noCopy = "its " + ref.Kind + " may allow no surge"
	}
	return o, err
}

func replicationControllerOwners(d *Decoder, v *fsm.View, pod *corev1.Pod) (o podOwners, err error) {
	controller, found, err := liveController[*corev1.ReplicationController](d, v, replicationControllerKind, pod)
	if !found {
		return o, err
	}
	o.workload = controller
	o.setReplicas(controller.Spec.Replicas)
	if template := controller.Spec.Template; template != nil && template.Spec.NodeName != "" {
		o.noCopy = namesItsNode
	}
	return o, nil
}

func statefulSetOwners(d *Decoder, v *fsm.View, pod *corev1.Pod) (o podOwners, err error) {
	set, found, err := liveController[*appsv1.StatefulSet](d, v, statefulSetKind, pod)
	if !found {
		return o, err
	}
	o.workload = set
	o.setReplicas(set.Spec.Replicas)
	return o, nil
}

// InStatefulSet reports whether a StatefulSet controls the pod.
func InStatefulSet(pod *corev1.Pod) bool {
	ref := metav1.GetControllerOfNoCopy(pod)
	return ref != nil && ref.Kind == "StatefulSet" && strings.HasPrefix(ref.APIVersion, appsv1.GroupName+"/")
}

// IsOneOfSeveral reports whether the pod's workload wants several pods at once.
func IsOneOfSeveral(d *Decoder, v *fsm.View, pod *corev1.Pod) (bool, error) {
	owners, err := ownersOf(d, v, pod)
	return owners.several, err
}

func jobOwners(d *Decoder, v *fsm.View, pod *corev1.Pod) (o podOwners, err error) {
	job, found, err := liveController[*batchv1.Job](d, v, jobKind, pod)
	if !found {
		return o, err
	}
	o.several = ptr.Deref(job.Spec.Parallelism, 1) > 1
	o.forbidsOverlap, err = ForbidsOverlap(d, v, job)
	return o, err
}

// ForbidsOverlap reports whether a Job belongs to a CronJob with the concurrency policy Forbid.
func ForbidsOverlap(d *Decoder, v *fsm.View, job *batchv1.Job) (bool, error) {
	cronJob, found, err := liveController[*batchv1.CronJob](d, v, cronJobKind, job)
	return found && cronJob.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent, err
}

// liveController returns the controller of an object, if it is of that kind and not being deleted.
func liveController[T metav1.Object](d *Decoder, v *fsm.View, k *Kind, obj metav1.Object) (owner T, found bool, err error) {
	ref := metav1.GetControllerOfNoCopy(obj)
	if ref == nil {
		return owner, false, nil
	}
	stored := v.Get(k.Key(obj.GetNamespace(), ref.Name))
	if stored == nil || stored.UID != string(ref.UID) || stored.Deleting {
		return owner, false, nil
	}
	decoded, err := d.Decode(stored)
	owner, found = any(decoded).(T)
	return owner, found, err
}

func allowsSurge(d *appsv1.Deployment) bool {
	replicas, rolling := int(ptr.Deref(d.Spec.Replicas, 1)), d.Spec.Strategy.RollingUpdate
	if replicas == 0 || d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return false
	}
	if rolling == nil || rolling.MaxSurge == nil {
		return true // the default is 25%, rounded up
	}
	surge, err := intstr.GetScaledValueFromIntOrPercent(rolling.MaxSurge, replicas, true)
	return err == nil && surge > 0
}
