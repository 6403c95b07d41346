package resource

import (
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/fsm"
)

// ipAllocatorName is the managed-by label of the IPAddresses of Services, as in Kubernetes.
const ipAllocatorName = "ipallocator.k8s.io"

// An IPAddress records the owner of an IP. Those that the leader maintains for Services only mirror a
// reservation. Any other reserves its IP, so that no Service gets it.
var ipAddressKind = define(
	Kind{
		GVK: networkingv1.SchemeGroupVersion.WithKind("IPAddress"), Resource: "ipaddresses", Singular: "ipaddress",
		ShortNames: []string{"ip"}, UnconditionalUpdate: true,
	},
	func() *networkingv1.IPAddress { return &networkingv1.IPAddress{} },
	func() runtime.Object { return &networkingv1.IPAddressList{} },
	strategy[*networkingv1.IPAddress]{
		name: func(name string, _ bool) (problems []string) {
			for _, err := range validation.IsValidIP(nil, name) {
				problems = append(problems, err.Detail)
			}
			return problems
		},
		validate: func(a *networkingv1.IPAddress) field.ErrorList {
			return validateParent(a.Spec.ParentRef, specPath.Child("parentRef"))
		},
		validateUpdate: func(n, o *networkingv1.IPAddress) field.ErrorList {
			return apivalidation.ValidateImmutableField(n.Spec.ParentRef, o.Spec.ParentRef, specPath.Child("parentRef"))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("ParentRef", "string", networkingv1.IPAddressSpec{}.SwaggerDoc()["parentRef"]),
			table.AgeColumn,
		},
		row: func(a *networkingv1.IPAddress, now time.Time) []any {
			parent := table.None
			if p := a.Spec.ParentRef; p != nil {
				resource := schema.GroupResource{Group: p.Group, Resource: p.Resource}
				parent = fsm.Key{Resource: strings.ToLower(resource.String()), Namespace: p.Namespace, Name: p.Name}.String()
			}
			return []any{a.Name, parent, table.Age(a.CreationTimestamp, now)}
		},
	},
)

func validateParent(p *networkingv1.ParentReference, at *field.Path) field.ErrorList {
	if p == nil {
		return field.ErrorList{field.Required(at, "")}
	}
	errs := validate.PathSegment(p.Resource, at.Child("resource"))
	errs = append(errs, validate.PathSegment(p.Name, at.Child("name"))...)
	if p.Group != "" {
		errs = append(errs, validate.Invalid(p.Group, validation.IsDNS1123Subdomain(p.Group), at.Child("group"))...)
	}
	if p.Namespace != "" {
		errs = append(errs, validate.PathSegment(p.Namespace, at.Child("namespace"))...)
	}
	return errs
}

// NewServiceAddress returns the IPAddress of a Service's address.
func NewServiceAddress(ip string, service networkingv1.ParentReference) *networkingv1.IPAddress {
	return &networkingv1.IPAddress{
		ObjectMeta: metav1.ObjectMeta{Name: ip, Labels: map[string]string{
			networkingv1.LabelIPAddressFamily: string(servicespec.IPFamilyOf(ip)), networkingv1.LabelManagedBy: ipAllocatorName,
		}},
		Spec: networkingv1.IPAddressSpec{ParentRef: &service},
	}
}

// IsServiceAddress reports whether the leader maintains an IPAddress for a Service.
func IsServiceAddress(a *networkingv1.IPAddress) bool {
	return a.Labels[networkingv1.LabelManagedBy] == ipAllocatorName
}
