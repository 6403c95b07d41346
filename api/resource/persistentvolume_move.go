package resource

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/volumemove"
)

// validateMove checks the annotations of a move that clients write.
func validateMove(v *corev1.PersistentVolume) (errs field.ErrorList) {
	annotations := field.NewPath("metadata", "annotations")
	if text, given := v.Annotations[volumemove.AnnotationRequest]; given {
		at := annotations.Key(volumemove.AnnotationRequest)
		if _, err := volumemove.ParseRequest(text); err != nil {
			errs = append(errs, field.Invalid(at, field.OmitValueType{}, err.Error()))
		} else if !IsLocalData(v) {
			errs = append(errs, field.Forbidden(at, "only a volume of the provisioner "+LocalProvisioner+" moves"))
		}
	}
	if text, given := v.Annotations[volumemove.AnnotationReport]; given {
		if _, err := volumemove.ParseReport(text); err != nil {
			at := annotations.Key(volumemove.AnnotationReport)
			errs = append(errs, field.Invalid(at, field.OmitValueType{}, err.Error()))
		}
	}
	return errs
}

// validateMoveUpdate refuses an outdated record, as in a manifest that is applied again. It could let a pod start
// on the source after the last pass. The record of a move that has ended may be removed.
func validateMoveUpdate(n, o *corev1.PersistentVolume) field.ErrorList {
	text := n.Annotations[volumemove.AnnotationMove]
	if text == o.Annotations[volumemove.AnnotationMove] || text == "" && !volumemove.Of(o).InFlight() {
		return nil
	}
	return field.ErrorList{field.Forbidden(field.NewPath("metadata", "annotations").Key(volumemove.AnnotationMove),
		"the cluster writes it: get the volume again, and leave it as it is. "+
			"To end a move, use `sheepctl volume move --cancel`")}
}
