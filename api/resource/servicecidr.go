package resource

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// The only ServiceCIDR records the cluster's --service-cidr. The leader maintains it.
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

// CIDRs are a cluster's ranges for pod IPs and cluster IPs: one of each IP family, the primary first.
type CIDRs struct{ Pods, Services []netip.Prefix }

// PublishedCIDRs returns the CIDRs in the ServiceCIDR. Services is empty until the leader has written
// that, and Pods is empty in an IPv4 cluster that only v0.11.0 or earlier has led.
func PublishedCIDRs(v *fsm.View) (CIDRs, error) {
	stored := v.Get(serviceCIDRKind.Key("", "kubernetes"))
	if stored == nil {
		return CIDRs{}, nil
	}
	obj, err := Decode(stored)
	if err != nil {
		return CIDRs{}, err
	}
	c := obj.(*networkingv1.ServiceCIDR)
	parse := func(texts []string) (list []netip.Prefix) {
		for _, text := range texts {
			cidr, bad := netip.ParsePrefix(text)
			if list = append(list, cidr); bad != nil {
				err = fmt.Errorf("%s: %w", stored.Key, bad)
			}
		}
		return list
	}
	cidrs := CIDRs{Services: parse(c.Spec.CIDRs)}
	if text := c.Annotations[wire.AnnotationClusterCIDR]; text != "" {
		cidrs.Pods = parse(strings.Split(text, ","))
	}
	return cidrs, err
}
