package ingress

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// OtherRouteResources returns the Gateway API's resources whose objects are OtherRoutes.
func OtherRouteResources() []string {
	return []string{"grpcroutes", "tlsroutes", "tcproutes", "udproutes"}
}

// An OtherRoute is a route of a kind that the proxy does not serve, with the fields that all kinds have.
type OtherRoute struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              gatewayv1.CommonRouteSpec `json:"spec"`
	Status            gatewayv1.RouteStatus     `json:"status"`
}

// rejectOtherRoutes reports on the routes that name one of the proxy's Gateways.
func (b *builder) rejectOtherRoutes(gateways map[Name]*GatewayReport) {
	b.out.OtherRoutes = map[*OtherRoute][]*ParentReport{}
	for _, route := range b.OtherRoutes {
		remedy := "Use a Service of the type LoadBalancer"
		if route.Kind == "GRPCRoute" {
			remedy = "Use an HTTPRoute, which carries gRPC too, with paths such as /PACKAGE.SERVICE/METHOD"
		}
		rejected := problemf(gatewayv1.RouteReasonNotAllowedByListeners,
			"Not served: the built-in proxy does not support the kind %s. %s", route.Kind, remedy)
		for _, ref := range route.Spec.ParentRefs {
			if namesGateway(ref) && gateways[referenced(route.Namespace, ref.Namespace, ref.Name)] != nil {
				b.out.OtherRoutes[route] = append(b.out.OtherRoutes[route], &ParentReport{Ref: ref, Rejected: rejected})
			}
		}
	}
}
