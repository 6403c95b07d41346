package deleted

import (
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	claims       = "persistentvolumeclaims"
	roleBindings = "rolebindings.rbac.authorization.k8s.io"

	helmName = "meta.helm.sh/release-name"
	helmHook = "helm.sh/hook"
)

// item is a stored object with its decoded form.
type item struct {
	*fsm.Object
	meta metav1.Object
}

func (i item) hasOwners() bool { return len(i.meta.GetOwnerReferences()) > 0 }

// release returns the Helm release to which the object belongs, or "".
func (i item) release() string { return cmp.Or(helmRelease(i.Key), i.meta.GetAnnotations()[helmName]) }

// isDeleteHook reports whether `helm uninstall` has created the object.
func (i item) isDeleteHook() bool {
	return strings.Contains(i.meta.GetAnnotations()[helmHook], "delete")
}

// podSpec is nil unless the object is a pod, or keeps pods running.
func (i item) podSpec() *corev1.PodSpec {
	switch o := i.meta.(type) {
	case *corev1.Pod:
		return &o.Spec
	case *appsv1.Deployment:
		return &o.Spec.Template.Spec
	case *appsv1.StatefulSet:
		return &o.Spec.Template.Spec
	case *appsv1.DaemonSet:
		return &o.Spec.Template.Spec
	case *appsv1.ReplicaSet:
		return &o.Spec.Template.Spec
	case *batchv1.CronJob:
		return &o.Spec.JobTemplate.Spec.Template.Spec
	case *corev1.ReplicationController:
		return &cmp.Or(o.Spec.Template, &corev1.PodTemplateSpec{}).Spec
	}
	return nil
}

// isWorkload is false for the pods and ReplicaSets of a built-in controller, and for what has ended or is a hook.
func (i item) isWorkload() bool {
	if pod, isPod := i.meta.(*corev1.Pod); isPod && wire.PodFinished(pod) {
		return false
	}
	isBuiltIn := func(owner metav1.OwnerReference) bool {
		return slices.Contains([]string{"v1", "apps/v1", "batch/v1"}, owner.APIVersion)
	}
	return i.podSpec() != nil && i.meta.GetAnnotations()[helmHook] == "" && !slices.ContainsFunc(i.meta.GetOwnerReferences(), isBuiltIn)
}

// claims returns the names of the claims that the object's pods mount.
func (i item) claims() []string {
	spec := i.podSpec()
	if spec == nil {
		return nil
	}
	return wire.PersistentClaims(&corev1.Pod{Spec: *spec})
}

// isAutomatic reports whether the object has probably come without a user: it has an owner, or a controller makes it again.
func (i item) isAutomatic() bool {
	isDefault := (i.Key.Resource == "serviceaccounts" && i.Key.Name == "default") || (i.Key.Resource == "configmaps" && i.Key.Name == "kube-root-ca.crt")
	return i.hasOwners() || isDefault || i.isDeleteHook() || i.Key.Resource == "endpoints"
}

// beginsApplication reports whether the creation of the object shows that somebody has gone on deploying.
// A pod or a Job may only be a look at the damage.
func (i item) beginsApplication() bool {
	switch i.Key.Resource {
	case "pods":
		return false
	case "services", "ingresses.networking.k8s.io":
		return true
	}
	isInstallation := helmRelease(i.Key) != "" && strings.HasSuffix(i.Key.Name, ".v1")
	return i.podSpec() != nil || isInstallation
}

// IsDeployed reports whether Helm, Argo CD or Flux has made an object.
func IsDeployed(obj metav1.Object) bool {
	labels, annotations := obj.GetLabels(), obj.GetAnnotations()
	byHelm := cmp.Or(annotations[helmName], annotations[helmHook]) != "" || labels["app.kubernetes.io/managed-by"] == "Helm"
	byFlux := cmp.Or(labels["kustomize.toolkit.fluxcd.io/name"], labels["helm.toolkit.fluxcd.io/name"]) != ""
	// Before its version 3, Argo CD sets only a label that many manifests have.
	isArgo := func(e metav1.ManagedFieldsEntry) bool { return strings.HasPrefix(e.Manager, "argocd-") }
	byArgo := cmp.Or(annotations["argocd.argoproj.io/tracking-id"], labels["argocd.argoproj.io/instance"]) != "" ||
		slices.ContainsFunc(obj.GetManagedFields(), isArgo)
	return byHelm || byFlux || byArgo
}
