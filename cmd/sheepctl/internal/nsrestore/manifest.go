package nsrestore

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

const helmNamespace = "meta.helm.sh/release-namespace"

// stage orders the creation of objects. Each comes before the controller that would otherwise make a
// blank one in its place, such as an empty claim or a Secret with a new password.
type stage int

const (
	stageSettings stage = iota // all that pods need, and the policies that limit them
	stageClaims
	stageHistory // a Deployment that was rolled back runs an earlier ReplicaSet
	stageWorkloads
	stageCustom
	stageLast // a quota may be lower than what exists, and an Ingress asks for a certificate
)

func stageOf(o *object) stage {
	switch o.resource {
	case claims:
		return stageClaims
	case "replicasets.apps", "controllerrevisions.apps":
		return stageHistory
	case "pods", "replicationcontrollers", "deployments.apps", "statefulsets.apps", "daemonsets.apps",
		"jobs.batch", "cronjobs.batch":
		return stageWorkloads
	case "resourcequotas", "horizontalpodautoscalers.autoscaling", "ingresses.networking.k8s.io":
		return stageLast
	}
	if o.isCustom() {
		return stageCustom
	}
	return stageSettings
}

// isDerived reports whether a controller makes the object again, with nothing lost.
func (s *Saved) isDerived(o *object) bool {
	owner := metav1.GetControllerOf(o)
	switch o.resource {
	case "leases.coordination.k8s.io", "csistoragecapacities.storage.k8s.io":
		return true
	case "pods", "jobs.batch":
		return owner != nil
	case claims:
		return owner != nil && owner.Kind == "Pod"
	case "configmaps":
		return o.GetName() == "kube-root-ca.crt"
	case "endpointslices.discovery.k8s.io":
		return owner != nil && o.GetLabels()[discoveryv1.LabelManagedBy] != ""
	case "endpoints":
		return slices.ContainsFunc(s.objects, func(service *object) bool {
			if service.resource != "services" || service.GetName() != o.GetName() {
				return false
			}
			_, selects, err := unstructured.NestedFieldNoCopy(service.Object, "spec", "selector")
			return selects && err == nil
		})
	}
	return false
}

func isHistory(o *object) bool { return stageOf(o) == stageHistory && metav1.GetControllerOf(o) != nil }

func isToken(u *unstructured.Unstructured) bool {
	return u.GetKind() == "Secret" && text(u, "type") == string(corev1.SecretTypeServiceAccountToken)
}

// Manifests returns the objects in a form that `sheepctl apply` takes. Those that controllers make are
// left out, unless the request names them.
func (s *Saved) Manifests() (manifests []*unstructured.Unstructured) {
	for _, o := range s.printed() {
		manifests = append(manifests, manifestOf(o.resource, o.Unstructured))
	}
	return manifests
}

func (s *Saved) printed() (objects []*object) {
	for _, o := range slices.Concat([]*object{s.namespace}, s.objects) {
		generated := s.isDerived(o) || isHistory(o)
		if s.names(o) && (len(s.only) > 0 || !generated) {
			objects = append(objects, o)
		}
	}
	return objects
}

// Warnings says what can go wrong if the Manifests are applied.
func (s *Saved) Warnings() (warnings []string) {
	for _, o := range s.objects {
		if user := s.neededBy[o]; user != nil && !s.isDerived(o) && (o.resource == claims || user.isCustom()) {
			warnings = append(warnings, fmt.Sprintf("%s needs %s, and may start with an empty one. "+
				"Without -o, the command restores both", user, o))
		}
	}
	for _, o := range s.printed() {
		if s.isTask(o) {
			warnings = append(warnings, fmt.Sprintf("%s may have done its work, and runs again if you apply it", o))
		}
	}
	return append(warnings, statusWarning(s.printed())...)
}

// manifestOf returns a copy without what belongs to the old object's identity. A claim keeps the name of
// its volume, so that it gets no empty one.
func manifestOf(resource string, saved *unstructured.Unstructured) *unstructured.Unstructured {
	m := saved.DeepCopy()
	delete(m.Object, "status")
	delete(m.Object, "metadata")
	m.SetName(saved.GetName())
	m.SetNamespace(saved.GetNamespace())
	m.SetLabels(saved.GetLabels())
	m.SetFinalizers(saved.GetFinalizers())
	annotations := saved.GetAnnotations()
	switch resource {
	case namespaces:
		delete(annotations, annotationRestoring)
		delete(annotations, volumebackup.AnnotationRestoredFrom)
	case claims:
		annotations = volumebackup.WithoutBinding(annotations)
	case "services":
		delete(annotations, wire.AnnotationVIPOwner)
		delete(annotations, vipstate.Annotation)
	case "deployments.apps":
		delete(annotations, "deployment.kubernetes.io/revision")
	case "secrets":
		if isToken(saved) { // the token names the UIDs of the Secret and of its account
			delete(annotations, corev1.ServiceAccountUIDKey)
			delete(m.Object, "data")
		}
	case "pods":
		unstructured.RemoveNestedField(m.Object, "spec", "ephemeralContainers")
		if !needsItsNode(saved) {
			unstructured.RemoveNestedField(m.Object, "spec", "nodeName")
		}
	case "jobs.batch":
		removeJobSelector(m)
	}
	if len(annotations) > 0 {
		m.SetAnnotations(annotations)
	}
	return m
}

// needsItsNode reports whether the pod's author chose the node, or the pod has files there.
func needsItsNode(pod *unstructured.Unstructured) bool {
	chosen := slices.ContainsFunc(pod.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
		return e.FieldsV1 != nil && bytes.Contains(e.FieldsV1.GetRawBytes(), []byte(`"f:nodeName"`))
	})
	return chosen || slices.ContainsFunc(items(pod, "spec", "volumes"), func(v map[string]any) bool {
		return v["hostPath"] != nil
	})
}

// items returns the objects in a list field. They are not copied.
func items(u *unstructured.Unstructured, path ...string) (all []map[string]any) {
	field, _, _ := unstructured.NestedFieldNoCopy(u.Object, path...) // a wrong path has no items
	list, _ := field.([]any)
	for _, item := range list {
		if fields, ok := item.(map[string]any); ok {
			all = append(all, fields)
		}
	}
	return all
}

func removeJobSelector(job *unstructured.Unstructured) {
	if manual, _, err := unstructured.NestedBool(job.Object, "spec", "manualSelector"); manual && err == nil {
		return
	}
	unstructured.RemoveNestedField(job.Object, "spec", "selector")
	for _, label := range []string{batchv1.ControllerUidLabel, "controller-uid"} {
		unstructured.RemoveNestedField(job.Object, "metadata", "labels", label)
		unstructured.RemoveNestedField(job.Object, "spec", "template", "metadata", "labels", label)
	}
}

// differs ignores what the cluster and its controllers assign.
func differs(o *object, present *unstructured.Unstructured) bool {
	content := func(u *unstructured.Unstructured) map[string]any {
		m := manifestOf(o.resource, u)
		m.SetFinalizers(nil)
		switch o.resource {
		case "services":
			removeClusterIPs(m)
		case "pods":
			unstructured.RemoveNestedField(m.Object, "spec", "nodeName")
		}
		return m.Object
	}
	return !equality.Semantic.DeepEqual(content(o.Unstructured), content(present))
}

// isBlankAccount reports whether an object is the ServiceAccount that each new namespace gets, unchanged.
func isBlankAccount(u *unstructured.Unstructured) bool {
	onlyMetadata := slices.Equal(slices.Sorted(maps.Keys(u.Object)), []string{"apiVersion", "kind", "metadata"})
	return u.GetKind() == "ServiceAccount" && u.GetName() == "default" && onlyMetadata &&
		len(u.GetLabels())+len(u.GetAnnotations()) == 0
}

func annotate(u *unstructured.Unstructured, key, value string) {
	annotations := map[string]string{}
	maps.Copy(annotations, u.GetAnnotations())
	annotations[key] = value
	u.SetAnnotations(annotations)
}
