package resource

import (
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
)

const maxCSINodeID = 256

// CSINodes list the CSI drivers that have registered on each node. They have no status:
// agents do not report storage health.
var CSINodes = define(
	Kind{GVK: storagev1.SchemeGroupVersion.WithKind("CSINode"), Resource: "csinodes", Singular: "csinode"},
	func() *storagev1.CSINode { return &storagev1.CSINode{} },
	func() runtime.Object { return &storagev1.CSINodeList{} },
	strategy[*storagev1.CSINode]{
		create:         func(n *storagev1.CSINode) { n.Status = storagev1.CSINodeStatus{} },
		update:         func(n, _ *storagev1.CSINode) { n.Status = storagev1.CSINodeStatus{} },
		validate:       validateCSINode,
		validateUpdate: validateCSINodeUpdate,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Drivers", "integer", "The number of CSI drivers registered on the node"),
			table.AgeColumn,
		},
		row: func(n *storagev1.CSINode, now time.Time) []any {
			return []any{n.Name, int64(len(n.Spec.Drivers)), table.Age(n.CreationTimestamp, now)}
		},
	},
)

func validateCSINode(n *storagev1.CSINode) field.ErrorList {
	path := specPath.Child("drivers")
	errs := validate.Unique(n.Spec.Drivers, func(d storagev1.CSINodeDriver) string { return d.Name }, path)
	for i, d := range n.Spec.Drivers {
		at := path.Index(i)
		errs = append(errs, volumespec.ValidateDriverName(d.Name, at.Child("name"))...)
		errs = append(errs, validate.Required(d.NodeID, at.Child("nodeID"))...)
		if len(d.NodeID) > maxCSINodeID {
			errs = append(errs, field.TooLong(at.Child("nodeID"), "", maxCSINodeID))
		}
		if a := d.Allocatable; a != nil && a.Count != nil {
			errs = append(errs, validate.NonNegative(int64(*a.Count), at.Child("allocatable", "count"))...)
		}
		errs = append(errs, validate.Unique(d.TopologyKeys, validate.Identity, at.Child("topologyKeys"))...)
		for j, key := range d.TopologyKeys {
			errs = append(errs, metav1validation.ValidateLabelName(key, at.Child("topologyKeys").Index(j))...)
		}
	}
	return errs
}

// validateCSINodeUpdate allows adding and removing drivers. Of an existing driver only the attach
// limit may change.
func validateCSINodeUpdate(n, o *storagev1.CSINode) (errs field.ErrorList) {
	before := map[string]storagev1.CSINodeDriver{}
	for _, d := range o.Spec.Drivers {
		before[d.Name] = d
	}
	for i, d := range n.Spec.Drivers {
		if old, ok := before[d.Name]; ok {
			at := specPath.Child("drivers").Index(i)
			errs = append(errs, apivalidation.ValidateImmutableField(d.NodeID, old.NodeID, at.Child("nodeID"))...)
			errs = append(errs, apivalidation.ValidateImmutableField(d.TopologyKeys, old.TopologyKeys, at.Child("topologyKeys"))...)
		}
	}
	return errs
}
