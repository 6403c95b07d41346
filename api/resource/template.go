package resource

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// templateOf returns an object's pod template and its path, or nil.
func templateOf(obj runtime.Object) (*corev1.PodTemplateSpec, *field.Path) {
	switch o := obj.(type) {
	case *corev1.PodTemplate:
		return &o.Template, field.NewPath("template")
	case *corev1.ReplicationController:
		return o.Spec.Template, templatePath
	case *appsv1.ReplicaSet:
		return &o.Spec.Template, templatePath
	case *appsv1.Deployment:
		return &o.Spec.Template, templatePath
	case *appsv1.DaemonSet:
		return &o.Spec.Template, templatePath
	case *appsv1.StatefulSet:
		return &o.Spec.Template, templatePath
	case *batchv1.Job:
		return &o.Spec.Template, templatePath
	case *batchv1.CronJob:
		return &o.Spec.JobTemplate.Spec.Template, specPath.Child("jobTemplate", "spec", "template")
	}
	return nil, nil
}

var templatePath = specPath.Child("template")

// keepHostPorts keeps a stored hostNetwork template if the new one only lacks its hostPorts.
// Earlier releases defaulted them, and sending the same manifest again must not start a rollout.
func keepHostPorts(new, old runtime.Object) {
	n, _ := templateOf(new)
	if n == nil || !n.Spec.HostNetwork {
		return
	}
	defaulted := n.Spec.DeepCopy()
	defaultHostPorts(defaulted)
	if o, _ := templateOf(old); o != nil && apiequality.Semantic.DeepEqual(defaulted, &o.Spec) {
		n.Spec = *defaulted
	}
}
