package resource

import (
	"math"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
)

func validateAutoRollback(d *appsv1.Deployment) field.ErrorList {
	at := metadataPath.Child("annotations").Key(wire.AnnotationAutoRollback)
	switch value, set := d.Annotations[wire.AnnotationAutoRollback]; {
	case !set || value == "false":
	case value != "true":
		return field.ErrorList{field.NotSupported(at, value, []string{"true", "false"})}
	case ptr.Deref(d.Spec.ProgressDeadlineSeconds, 0) == math.MaxInt32:
		return field.ErrorList{field.Invalid(at, value, "needs a progress deadline: set a lower spec.progressDeadlineSeconds")}
	}
	return nil
}
