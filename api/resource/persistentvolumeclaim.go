package resource

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
)

// The finalizers that protect claims and volumes while they are in use. The storage controller removes them.
const (
	FinalizerClaimInUse  = "kubernetes.io/pvc-protection"
	FinalizerVolumeInUse = "kubernetes.io/pv-protection"
)

var persistentVolumeClaimKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"), Resource: "persistentvolumeclaims", Singular: "persistentvolumeclaim",
		ShortNames: []string{"pvc"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *corev1.PersistentVolumeClaim { return &corev1.PersistentVolumeClaim{} },
	func() runtime.Object { return &corev1.PersistentVolumeClaimList{} },
	strategy[*corev1.PersistentVolumeClaim]{
		name: apivalidation.NameIsDNSSubdomain,
		defaults: func(c *corev1.PersistentVolumeClaim) {
			defaults.Value(&c.Status.Phase, corev1.ClaimPending)
			volumespec.DefaultClaim(&c.Spec)
		},
		create: func(c *corev1.PersistentVolumeClaim) {
			c.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending}
			addFinalizer(c, FinalizerClaimInUse)
			volumespec.MirrorDataSource(&c.Spec, false)
		},
		update:    func(n, _ *corev1.PersistentVolumeClaim) { volumespec.MirrorDataSource(&n.Spec, true) },
		setStatus: func(dst, src *corev1.PersistentVolumeClaim) { dst.Status = src.Status },
		validate: func(c *corev1.PersistentVolumeClaim) field.ErrorList {
			return volumespec.ValidateClaim(&c.Spec, specPath)
		},
		validateUpdate:       validateClaimUpdate,
		validateStatusUpdate: validateClaimStatus,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Status", "string", corev1.PersistentVolumeClaimStatus{}.SwaggerDoc()["phase"]),
			table.Column("Volume", "string", corev1.PersistentVolumeClaimSpec{}.SwaggerDoc()["volumeName"]),
			table.Column("Capacity", "string", corev1.PersistentVolumeClaimStatus{}.SwaggerDoc()["capacity"]),
			table.Column("Access Modes", "string", corev1.PersistentVolumeClaimStatus{}.SwaggerDoc()["accessModes"]),
			table.Column("StorageClass", "string", corev1.PersistentVolumeClaimSpec{}.SwaggerDoc()["storageClassName"]),
			table.Column("VolumeAttributesClass", "string", corev1.PersistentVolumeClaimSpec{}.SwaggerDoc()["volumeAttributesClassName"]),
			table.AgeColumn,
			table.WideColumn("VolumeMode", "string", corev1.PersistentVolumeClaimSpec{}.SwaggerDoc()["volumeMode"]),
		},
		row: claimRow,
	},
)

func claimRow(c *corev1.PersistentVolumeClaim, now time.Time) []any {
	phase := string(c.Status.Phase)
	if c.DeletionTimestamp != nil {
		phase = "Terminating"
	}
	capacity, modes := "", ""
	if c.Spec.VolumeName != "" {
		capacity, modes = c.Status.Capacity.Storage().String(), accessModes(c.Status.AccessModes)
	}
	return []any{
		c.Name, phase, c.Spec.VolumeName, capacity, modes, ClassOfClaim(c), ptr.Deref(c.Spec.VolumeAttributesClassName, table.Unset),
		table.Age(c.CreationTimestamp, now), string(ptr.Deref(c.Spec.VolumeMode, table.Unset)),
	}
}

// accessModes abbreviates access modes, in the order of Kubernetes.
func accessModes(modes []corev1.PersistentVolumeAccessMode) string {
	var out []string
	for _, m := range []struct {
		mode  corev1.PersistentVolumeAccessMode
		short string
	}{{corev1.ReadWriteOnce, "RWO"}, {corev1.ReadOnlyMany, "ROX"}, {corev1.ReadWriteMany, "RWX"}, {corev1.ReadWriteOncePod, "RWOP"}} {
		if slices.Contains(modes, m.mode) {
			out = append(out, m.short)
		}
	}
	return strings.Join(out, ",")
}

// ClassOfClaim is the name of the claim's StorageClass; "" is none.
func ClassOfClaim(c *corev1.PersistentVolumeClaim) string {
	if class, ok := c.Annotations[corev1.BetaStorageClassAnnotation]; ok { // the legacy form
		return class
	}
	return ptr.Deref(c.Spec.StorageClassName, "")
}

// validateClaimUpdate allows setting the volume of an unbound claim, and its class if it has none. Of
// a bound claim, the size and the VolumeAttributesClass may change.
func validateClaimUpdate(n, o *corev1.PersistentVolumeClaim) field.ErrorList {
	var errs field.ErrorList
	same := n.Spec.DeepCopy()
	if o.Spec.VolumeName == "" {
		same.VolumeName = ""
		if o.Spec.StorageClassName == nil && o.Annotations[corev1.BetaStorageClassAnnotation] == "" {
			same.StorageClassName = nil
		}
	}
	size, before := n.Spec.Resources.Requests.Storage(), o.Spec.Resources.Requests.Storage()
	if o.Status.Phase == corev1.ClaimBound && same.Resources.Requests != nil {
		same.Resources.Requests[corev1.ResourceStorage] = *before
		same.VolumeAttributesClassName = o.Spec.VolumeAttributesClassName
	}
	if changed := validate.ChangedFields(same, &o.Spec); len(changed) > 0 {
		errs = append(errs, field.Forbidden(specPath, "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims; changed: "+strings.Join(changed, ", ")))
	}
	// The class decides on quotas and expansion, so its annotation is as immutable as its field.
	const annotation = corev1.BetaStorageClassAnnotation
	if len(errs) == 0 && (ClassOfClaim(o) != "" || o.Spec.VolumeName != "") {
		errs = append(errs, apivalidation.ValidateImmutableField(ClassOfClaim(n), ClassOfClaim(o), metadataPath.Child("annotations").Key(annotation))...)
	}
	// A request may fall again after a failed expansion.
	if capacity := o.Status.Capacity.Storage(); size.Cmp(*before) < 0 && size.Cmp(*capacity) <= 0 {
		errs = append(errs, field.Forbidden(specPath.Child("resources", "requests", "storage"),
			"field can not be less than status.capacity: a volume cannot shrink; request more than "+capacity.String()))
	}
	if ptr.Deref(n.Spec.VolumeAttributesClassName, "") == "" && ptr.Deref(o.Spec.VolumeAttributesClassName, "") != "" && o.Status.CurrentVolumeAttributesClassName != nil {
		errs = append(errs, field.Forbidden(specPath.Child("volumeAttributesClassName"), "cannot be removed once the volume has a class; name another class"))
	}
	return errs
}

func validateClaimStatus(c, _ *corev1.PersistentVolumeClaim) field.ErrorList {
	s, path := &c.Status, field.NewPath("status")
	errs := append(resourcelist.Validate(s.Capacity, path.Child("capacity")), resourcelist.Validate(s.AllocatedResources, path.Child("allocatedResources"))...)
	checkName := func(name corev1.ResourceName, at *field.Path) {
		if name != corev1.ResourceStorage && (!strings.Contains(string(name), "/") || len(metav1validation.ValidateLabelName(string(name), at)) > 0) {
			errs = append(errs, field.Invalid(at, name, "must be storage, or a qualified name with a domain"))
		}
	}
	for name := range s.AllocatedResources {
		checkName(name, path.Child("allocatedResources"))
	}
	for name, status := range s.AllocatedResourceStatuses {
		at := path.Child("allocatedResourceStatuses")
		checkName(name, at)
		errs = append(errs, validate.OneOf(status, []corev1.ClaimResourceStatus{
			corev1.PersistentVolumeClaimControllerResizeInProgress, corev1.PersistentVolumeClaimControllerResizeInfeasible,
			corev1.PersistentVolumeClaimNodeResizePending, corev1.PersistentVolumeClaimNodeResizeInProgress, corev1.PersistentVolumeClaimNodeResizeInfeasible,
		}, at.Key(string(name)))...)
	}
	return errs
}

// CSIFieldOfClaim names the first field of a claim that the local provisioner cannot honor, or "".
func CSIFieldOfClaim(s *corev1.PersistentVolumeClaimSpec) string {
	switch {
	case volumespec.IsBlock(s.VolumeMode):
		return "volumeMode: Block"
	case volumespec.DataSourceOf(s) != nil || s.DataSourceRef != nil:
		return "dataSource"
	case ptr.Deref(s.VolumeAttributesClassName, "") != "":
		return "volumeAttributesClassName"
	}
	return ""
}
