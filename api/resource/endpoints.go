package resource

import (
	"net"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// Endpoints are what older clients read and write in place of EndpointSlices. The leader mirrors each
// to the other.
var endpointsKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("Endpoints"), Resource: "endpoints", Singular: "endpoints",
		ShortNames: []string{"ep"}, Namespaced: true, UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *corev1.Endpoints { return &corev1.Endpoints{} },
	func() runtime.Object { return &corev1.EndpointsList{} },
	strategy[*corev1.Endpoints]{
		name: apivalidation.NameIsDNSSubdomain,
		defaults: func(e *corev1.Endpoints) {
			for i := range e.Subsets {
				for j := range e.Subsets[i].Ports {
					defaults.Value(&e.Subsets[i].Ports[j].Protocol, corev1.ProtocolTCP)
				}
			}
		},
		validate: validateEndpoints,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Endpoints", "string", corev1.Endpoints{}.SwaggerDoc()["subsets"]),
			table.AgeColumn,
		},
		row: func(e *corev1.Endpoints, now time.Time) []any {
			return []any{e.Name, endpointsCell(e), table.Age(e.CreationTimestamp, now)}
		},
	},
)

// endpointsCell shows the first ready addresses with each of their ports.
func endpointsCell(e *corev1.Endpoints) string {
	var all []string
	for i := range e.Subsets {
		subset := &e.Subsets[i]
		for _, address := range subset.Addresses {
			if len(subset.Ports) == 0 {
				all = append(all, address.IP)
			}
			for _, port := range subset.Ports {
				all = append(all, net.JoinHostPort(address.IP, strconv.Itoa(int(port.Port))))
			}
		}
	}
	if len(all) == 0 {
		return table.None
	}
	return table.List(all, maxListedEndpoints)
}

func validateEndpoints(e *corev1.Endpoints) field.ErrorList {
	var errs field.ErrorList
	for i := range e.Subsets {
		subset, at := &e.Subsets[i], field.NewPath("subsets").Index(i)
		if len(subset.Addresses)+len(subset.NotReadyAddresses) == 0 {
			errs = append(errs, field.Required(at, "must specify `addresses` or `notReadyAddresses`"))
		}
		for j := range subset.Addresses {
			errs = append(errs, validateEndpointsAddress(&subset.Addresses[j], at.Child("addresses").Index(j))...)
		}
		for j := range subset.NotReadyAddresses {
			errs = append(errs, validateEndpointsAddress(&subset.NotReadyAddresses[j], at.Child("notReadyAddresses").Index(j))...)
		}
		for j, port := range subset.Ports {
			path := at.Child("ports").Index(j)
			if port.Name == "" && len(subset.Ports) > 1 {
				errs = append(errs, field.Required(path.Child("name"), ""))
			} else if port.Name != "" {
				errs = append(errs, validate.Invalid(port.Name, validation.IsDNS1123Label(port.Name), path.Child("name"))...)
			}
			errs = append(errs, validate.PortNumber(int64(port.Port), path.Child("port"))...)
			errs = append(errs, validate.Protocol(port.Protocol, path.Child("protocol"))...)
			if port.AppProtocol != nil {
				errs = append(errs, validate.Invalid(*port.AppProtocol, validation.IsQualifiedName(*port.AppProtocol), path.Child("appProtocol"))...)
			}
		}
	}
	return errs
}

func validateEndpointsAddress(a *corev1.EndpointAddress, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if a.Hostname != "" {
		errs = append(errs, validate.Invalid(a.Hostname, validation.IsDNS1123Label(a.Hostname), path.Child("hostname"))...)
	}
	if a.NodeName != nil {
		errs = append(errs, validate.Invalid(*a.NodeName, apivalidation.NameIsDNSSubdomain(*a.NodeName, false), path.Child("nodeName"))...)
	}
	return append(errs, validate.EndpointIP(a.IP, path.Child("ip"))...)
}
