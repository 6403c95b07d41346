package podspec

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// TemplateOf returns an object's pod template and its path, or nil.
func TemplateOf(obj runtime.Object) (*corev1.PodTemplateSpec, *field.Path) {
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

// KeepHostPorts keeps a stored hostNetwork template if the new one only lacks its hostPorts.
// Earlier releases defaulted them, and sending the same manifest again must not start a rollout.
func KeepHostPorts(new, old runtime.Object) {
	n, _ := TemplateOf(new)
	if n == nil || !n.Spec.HostNetwork {
		return
	}
	defaulted := n.Spec.DeepCopy()
	defaultHostPorts(defaulted)
	if o, _ := TemplateOf(old); o != nil && apiequality.Semantic.DeepEqual(defaulted, &o.Spec) {
		n.Spec = *defaulted
	}
}

// Of returns the metadata and spec of a pod or of an object's pod template, or nil.
func Of(obj runtime.Object) (*metav1.ObjectMeta, *corev1.PodSpec) {
	if pod, ok := obj.(*corev1.Pod); ok {
		return &pod.ObjectMeta, &pod.Spec
	}
	template, _ := TemplateOf(obj)
	if template == nil {
		return nil, nil
	}
	return &template.ObjectMeta, &template.Spec
}

// ValidateTemplate checks the rules that apply to the pod template of every kind.
func ValidateTemplate(t *corev1.PodTemplateSpec, path *field.Path) field.ErrorList {
	errs := metav1validation.ValidateLabels(t.Labels, path.Child("metadata", "labels"))
	errs = append(errs, apivalidation.ValidateAnnotations(t.Annotations, path.Child("metadata", "annotations"))...)
	errs = append(errs, validatePodSpec(&t.Spec, path.Child("spec"))...)
	errs = append(errs, validateFence(&t.ObjectMeta, &t.Spec, path.Child("metadata"), path.Child("spec"))...)
	return append(errs, forbidEphemeralContainers(&t.Spec, path.Child("spec"))...)
}
