package resource

import (
	"encoding/json"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// A ControllerRevision holds one past template of a DaemonSet or StatefulSet, as the patch that restores it.
var controllerRevisionKind = define(
	Kind{
		GVK: appsv1.SchemeGroupVersion.WithKind("ControllerRevision"), Resource: "controllerrevisions", Singular: "controllerrevision",
		Namespaced: true, UnconditionalUpdate: true,
	},
	func() *appsv1.ControllerRevision { return &appsv1.ControllerRevision{} },
	func() runtime.Object { return &appsv1.ControllerRevisionList{} },
	strategy[*appsv1.ControllerRevision]{
		name:     apivalidation.NameIsDNSSubdomain,
		validate: validateControllerRevision,
		validateUpdate: func(n, o *appsv1.ControllerRevision) field.ErrorList {
			return apivalidation.ValidateImmutableField(n.Data, o.Data, field.NewPath("data"))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Controller", "string", "Controller of the object"),
			table.Column("Revision", "string", appsv1.ControllerRevision{}.SwaggerDoc()["revision"]),
			table.AgeColumn,
		},
		row: func(r *appsv1.ControllerRevision, now time.Time) []any {
			controller := "<none>"
			if ref := metav1.GetControllerOfNoCopy(r); ref != nil {
				kind := schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind()
				controller = strings.ToLower(kind.String()) + "/" + ref.Name
			}
			return []any{r.Name, controller, r.Revision, table.Age(r.CreationTimestamp, now)}
		},
	},
)

// validateControllerRevision requires a JSON object as data. Typed clients send raw bytes, and invalid
// JSON would break every list that contains this revision.
func validateControllerRevision(r *appsv1.ControllerRevision) field.ErrorList {
	errs := validate.NonNegative(r.Revision, field.NewPath("revision"))
	var data map[string]json.RawMessage
	switch {
	case len(r.Data.Raw) == 0:
		errs = append(errs, field.Required(field.NewPath("data"), "data is mandatory"))
	case json.Unmarshal(r.Data.Raw, &data) != nil || data == nil:
		errs = append(errs, field.Invalid(field.NewPath("data"), "", "must be a JSON object"))
	}
	return errs
}
