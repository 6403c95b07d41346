package resource

import (
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
	"github.com/shepherd-project/shepherd/api/wire"
)

// AnnotationFencedVolumes is [wire.AnnotationFencedVolumes].
const AnnotationFencedVolumes = wire.AnnotationFencedVolumes

const (
	maxAttachmentMetadataBytes = 256 << 10
	maxAttachmentErrorBytes    = 1024
)

// VolumeAttachments ask a driver's attacher to attach a PersistentVolume to a node.
var VolumeAttachments = define(
	Kind{GVK: storagev1.SchemeGroupVersion.WithKind("VolumeAttachment"), Resource: "volumeattachments", Singular: "volumeattachment"},
	func() *storagev1.VolumeAttachment { return &storagev1.VolumeAttachment{} },
	func() runtime.Object { return &storagev1.VolumeAttachmentList{} },
	strategy[*storagev1.VolumeAttachment]{
		create:    func(a *storagev1.VolumeAttachment) { a.Status = storagev1.VolumeAttachmentStatus{} },
		setStatus: func(dst, src *storagev1.VolumeAttachment) { dst.Status = src.Status },
		validate: func(a *storagev1.VolumeAttachment) field.ErrorList {
			errs := volumespec.ValidateDriverName(a.Spec.Attacher, specPath.Child("attacher"))
			errs = append(errs, validate.RequiredSubdomain(a.Spec.NodeName, specPath.Child("nodeName"))...)
			return append(errs, validate.RequiredSubdomain(ptr.Deref(a.Spec.Source.PersistentVolumeName, ""), specPath.Child("source", "persistentVolumeName"))...)
		},
		validateUpdate: func(n, o *storagev1.VolumeAttachment) field.ErrorList {
			return apivalidation.ValidateImmutableField(n.Spec, o.Spec, specPath)
		},
		validateStatusUpdate: validateAttachmentStatus,
		fields: func(a *storagev1.VolumeAttachment) fields.Set {
			return fields.Set{"spec.nodeName": a.Spec.NodeName}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Attacher", "string", storagev1.VolumeAttachmentSpec{}.SwaggerDoc()["attacher"]),
			table.Column("PV", "string", storagev1.VolumeAttachmentSource{}.SwaggerDoc()["persistentVolumeName"]),
			table.Column("Node", "string", storagev1.VolumeAttachmentSpec{}.SwaggerDoc()["nodeName"]),
			table.Column("Attached", "boolean", storagev1.VolumeAttachmentStatus{}.SwaggerDoc()["attached"]),
			table.AgeColumn,
		},
		row: func(a *storagev1.VolumeAttachment, now time.Time) []any {
			return []any{a.Name, a.Spec.Attacher, ptr.Deref(a.Spec.Source.PersistentVolumeName, ""), a.Spec.NodeName, a.Status.Attached, table.Age(a.CreationTimestamp, now)}
		},
	},
)

func validateAttachmentStatus(a, _ *storagev1.VolumeAttachment) field.ErrorList {
	path, size := field.NewPath("status"), 0
	errs := append(validateVolumeError(a.Status.AttachError, path.Child("attachError")), validateVolumeError(a.Status.DetachError, path.Child("detachError"))...)
	for key, value := range a.Status.AttachmentMetadata {
		size += len(key) + len(value)
	}
	if size > maxAttachmentMetadataBytes {
		errs = append(errs, field.TooLong(path.Child("attachmentMetadata"), "", maxAttachmentMetadataBytes))
	}
	return errs
}

func validateVolumeError(e *storagev1.VolumeError, path *field.Path) field.ErrorList {
	if e == nil {
		return nil
	}
	errs := validate.NonNegative(int64(ptr.Deref(e.ErrorCode, 0)), path.Child("errorCode"))
	if len(e.Message) > maxAttachmentErrorBytes {
		errs = append(errs, field.TooLong(path.Child("message"), "", maxAttachmentErrorBytes))
	}
	return errs
}
