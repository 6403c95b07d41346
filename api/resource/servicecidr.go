package resource

import (
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

// The only ServiceCIDR mirrors the servers' --service-cidr. The leader maintains it.
var serviceCIDRKind = define(
	Kind{
		GVK: networkingv1.SchemeGroupVersion.WithKind("ServiceCIDR"), Resource: "servicecidrs", Singular: "servicecidr",
		Verbs:    []string{"get", "list", "watch"},
		ReadOnly: "the Service CIDR is set by the server flag --service-cidr and cannot be changed or extended through the API",
	},
	func() *networkingv1.ServiceCIDR { return &networkingv1.ServiceCIDR{} },
	func() runtime.Object { return &networkingv1.ServiceCIDRList{} },
	strategy[*networkingv1.ServiceCIDR]{
		setStatus: func(to, from *networkingv1.ServiceCIDR) { to.Status = from.Status },
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("CIDRs", "string", networkingv1.ServiceCIDRSpec{}.SwaggerDoc()["cidrs"]),
			table.AgeColumn,
		},
		row: func(c *networkingv1.ServiceCIDR, now time.Time) []any {
			return []any{c.Name, strings.Join(c.Spec.CIDRs, ","), table.Age(c.CreationTimestamp, now)}
		},
	},
)
