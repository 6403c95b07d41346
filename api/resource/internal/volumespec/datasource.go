package volumespec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// DataSourceOf returns spec.dataSource, or nil for the empty object that chart templates leave.
func DataSourceOf(s *corev1.PersistentVolumeClaimSpec) *corev1.TypedLocalObjectReference {
	if s.DataSource == nil || *s.DataSource == (corev1.TypedLocalObjectReference{}) {
		return nil
	}
	return s.DataSource
}

func isCloneOrSnapshot(s *corev1.TypedLocalObjectReference) bool {
	group := ptr.Deref(s.APIGroup, "")
	return group == "" && s.Kind == "PersistentVolumeClaim" || group == "snapshot.storage.k8s.io" && s.Kind == "VolumeSnapshot"
}

// MirrorDataSource fills in dataSource from dataSourceRef or the reverse: provisioners read either.
// A populator in dataSource is accepted only in an update, where it is the server's own copy.
func MirrorDataSource(s *corev1.PersistentVolumeClaimSpec, update bool) {
	s.DataSource = DataSourceOf(s)
	switch source, ref := s.DataSource.DeepCopy(), s.DataSourceRef.DeepCopy(); {
	case source != nil && ref == nil && (update || isCloneOrSnapshot(source)):
		s.DataSourceRef = &corev1.TypedObjectReference{APIGroup: source.APIGroup, Kind: source.Kind, Name: source.Name}
	case source == nil && ref != nil:
		s.DataSource = &corev1.TypedLocalObjectReference{APIGroup: ref.APIGroup, Kind: ref.Kind, Name: ref.Name}
	}
}

func validateDataSource(s *corev1.PersistentVolumeClaimSpec, path *field.Path) field.ErrorList {
	source, ref := DataSourceOf(s), s.DataSourceRef
	switch {
	case ref != nil:
	case source == nil:
		return nil
	case isCloneOrSnapshot(source):
		return validate.Required(source.Name, path.Child("dataSource", "name"))
	default: // Kubernetes drops the field, and the user gets an empty volume
		return field.ErrorList{field.Invalid(path.Child("dataSource"), source,
			"must be a PersistentVolumeClaim, or a VolumeSnapshot with apiGroup snapshot.storage.k8s.io; use dataSourceRef for a volume populator")}
	}
	at := path.Child("dataSourceRef")
	errs := append(validate.Required(ref.Name, at.Child("name")), validate.Required(ref.Kind, at.Child("kind"))...)
	if group := ptr.Deref(ref.APIGroup, ""); group != "" {
		errs = append(errs, validate.RequiredSubdomain(group, at.Child("apiGroup"))...)
	} else if ref.Kind != "PersistentVolumeClaim" {
		errs = append(errs, field.Invalid(at.Child("kind"), ref.Kind, "must be 'PersistentVolumeClaim' when referencing the default apiGroup"))
	}
	if source != nil && (!ptr.Equal(source.APIGroup, ref.APIGroup) || source.Kind != ref.Kind || source.Name != ref.Name) {
		errs = append(errs, field.Invalid(path.Child("dataSource"), source, "must match dataSourceRef"))
	}
	return errs
}
