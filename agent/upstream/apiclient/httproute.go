package apiclient

import (
	"maps"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
)

// HTTPRoute decodes a route of any release of Gateway API.
type HTTPRoute struct {
	gatewayv1.HTTPRoute
	IdleTimeouts ingress.IdleTimeouts `json:"-"`
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *HTTPRoute) UnmarshalJSON(text []byte) (err error) {
	*r = HTTPRoute{}
	r.IdleTimeouts, err = ingress.UnmarshalHTTPRoute(text, &r.HTTPRoute)
	return err
}

// DeepCopyObject implements runtime.Object.
func (r *HTTPRoute) DeepCopyObject() runtime.Object {
	return &HTTPRoute{HTTPRoute: *r.DeepCopy(), IdleTimeouts: maps.Clone(r.IdleTimeouts)}
}

// HTTPRouteList is a list of HTTPRoutes.
type HTTPRouteList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []HTTPRoute `json:"items"`
}

// DeepCopyObject implements runtime.Object.
func (l *HTTPRouteList) DeepCopyObject() runtime.Object {
	out := &HTTPRouteList{TypeMeta: l.TypeMeta, ListMeta: *l.DeepCopy()}
	for i := range l.Items {
		out.Items = append(out.Items, *l.Items[i].DeepCopyObject().(*HTTPRoute))
	}
	return out
}
