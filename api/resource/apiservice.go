package resource

import (
	"context"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"
	apiservicevalidation "k8s.io/kube-aggregator/pkg/apis/apiregistration/validation"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// An APIService routes an API group version to a Service. One without a Service is local: it only
// records that the cluster serves the group version itself.
var apiServiceKind = define(
	Kind{
		GVK: apiregistrationv1.SchemeGroupVersion.WithKind("APIService"), Resource: "apiservices", Singular: "apiservice",
		Categories: []string{"api-extensions"},
	},
	func() *apiregistrationv1.APIService { return &apiregistrationv1.APIService{} },
	func() runtime.Object { return &apiregistrationv1.APIServiceList{} },
	strategy[*apiregistrationv1.APIService]{
		name:      pathSegmentName,
		defaults:  apiregistrationv1.SetObjectDefaults_APIService,
		create:    func(s *apiregistrationv1.APIService) { s.Status = apiregistrationv1.APIServiceStatus{} },
		setStatus: func(dst, src *apiregistrationv1.APIService) { dst.Status = src.Status },
		validate:  validateAPIService,
		validateStatusUpdate: func(s, _ *apiregistrationv1.APIService) field.ErrorList {
			var status apiregistration.APIServiceStatus
			if err := apiregistrationv1.Convert_v1_APIServiceStatus_To_apiregistration_APIServiceStatus(&s.Status, &status, nil); err != nil {
				return field.ErrorList{field.InternalError(field.NewPath("status"), err)}
			}
			return apiservicevalidation.ValidateAPIServiceStatus(&status, field.NewPath("status"))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Service", "string", "The Service that serves this group version."),
			table.Column("Available", "string", "Whether it responds to discovery requests."),
			table.AgeColumn,
		},
		row: func(s *apiregistrationv1.APIService, now time.Time) []any {
			service, available := "Local", string(apiregistrationv1.ConditionUnknown)
			if ref := s.Spec.Service; ref != nil {
				service = ref.Namespace + "/" + ref.Name
			}
			if c := helper.GetAPIServiceConditionByType(s, apiregistrationv1.Available); c != nil {
				if available = string(c.Status); c.Status != apiregistrationv1.ConditionTrue && c.Reason != "" {
					available += " (" + c.Reason + ")"
				}
			}
			return []any{s.Name, service, available, table.Age(s.CreationTimestamp, now)}
		},
	},
)

func validateAPIService(s *apiregistrationv1.APIService) field.ErrorList {
	internal := apiregistration.APIService{ObjectMeta: metav1.ObjectMeta{Name: s.Name}}
	if err := apiregistrationv1.Convert_v1_APIServiceSpec_To_apiregistration_APIServiceSpec(&s.Spec, &internal.Spec, nil); err != nil {
		return field.ErrorList{field.InternalError(specPath, err)}
	}
	errs, ref := apiservicevalidation.ValidateAPIService(context.Background(), &internal), s.Spec.Service
	if ref == nil || len(errs) > 0 {
		return errs
	}
	if !isDelegable(s.Spec.Group) {
		errs = append(errs, field.Invalid(specPath.Child("group"), s.Spec.Group, "a built-in API group cannot be routed to a Service"))
	}
	errs = append(errs, validate.Invalid(ref.Namespace, validation.IsDNS1123Label(ref.Namespace), specPath.Child("service", "namespace"))...)
	return append(errs, validate.Invalid(ref.Name, validation.IsDNS1123Label(ref.Name), specPath.Child("service", "name"))...)
}

// isDelegable reports whether a Service may serve an API group. Among the built-in groups, only
// resource metrics can be replaced: controllers and agents depend on the others.
func isDelegable(group string) bool {
	for gvr := range byGVR {
		if gvr.Group == group {
			return group == NodeMetrics.GVK.Group
		}
	}
	return group != authenticationv1.GroupName && group != authorizationv1.GroupName
}
