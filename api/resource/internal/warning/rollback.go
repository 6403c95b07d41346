package warning

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/wire"
)

// autoRollback warns where the annotation has no effect. ReplicaSets inherit it from their Deployment.
func (w *warnings) autoRollback(obj Object) {
	const key, text = wire.AnnotationAutoRollback, "has no effect here: only metadata.annotations of a Deployment turns on automatic rollback"
	if template, at := podspec.TemplateOf(obj); template != nil {
		if _, set := template.Annotations[key]; set {
			w.add(at.Child("metadata", "annotations").Key(key), text)
		}
	}
	switch obj.(type) {
	case *appsv1.Deployment, *appsv1.ReplicaSet:
	default:
		if _, set := obj.GetAnnotations()[key]; set {
			w.add(metadataPath.Child("annotations").Key(key), text)
		}
	}
}
