package builtin

import (
	"encoding/json"
	"errors"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
)

// warnOfGatewayAPI says what the built-in proxy will not do for an HTTPRoute or a Gateway.
func (s *Steps) warnOfGatewayAPI(r *Request) error {
	kind := r.Kind.GVR()
	if kind.Group != gatewayv1.GroupName || kind.Resource != "httproutes" && kind.Resource != "gateways" || r.Object == nil || r.Controller || r.Subresource != "" {
		return nil
	}
	view := r.View // a closure that held r would move every request to the heap
	classes, failed := resource.List[runtime.Object](s.Decoder, view, "gatewayclasses."+gatewayv1.GroupName, "")
	in := ingress.Input{GatewayClasses: typed[gatewayv1.GatewayClass](classes...), Service: func(name ingress.Name) *corev1.Service {
		service, _, err := resource.Get[*corev1.Service](s.Decoder, view, "services", name.Namespace, name.Name)
		failed = errors.Join(failed, err)
		return service
	}}
	if kind.Resource == "gateways" {
		settings, err := resource.List[*networkingv1.IngressClass](s.Decoder, view, "ingressclasses.networking.k8s.io", "")
		in.IngressClasses, in.Gateways, failed = settings, typed[gatewayv1.Gateway](r.Object), errors.Join(failed, err)
		r.warn(ingress.GatewayWarnings(in))
	} else {
		in.HTTPRoutes = typed[gatewayv1.HTTPRoute](r.Object)
		r.warn(ingress.RouteWarnings(in, func(name ingress.Name) *gatewayv1.Gateway {
			gateway, found, err := resource.Get[runtime.Object](s.Decoder, view, "gateways."+gatewayv1.GroupName, name.Namespace, name.Name)
			failed = errors.Join(failed, err)
			if fits := typed[gatewayv1.Gateway](gateway); found && len(fits) > 0 {
				return fits[0]
			}
			return nil
		}))
	}
	if failed != nil {
		return apierrors.NewInternalError(failed)
	}
	return nil
}

// typed converts custom objects. It leaves out those that do not fit, which the ingress controller reports.
func typed[T any](objects ...runtime.Object) (all []*T) {
	for _, o := range objects {
		one := new(T)
		if text, err := json.Marshal(o); err == nil && json.Unmarshal(text, one) == nil {
			all = append(all, one)
		}
	}
	return all
}
