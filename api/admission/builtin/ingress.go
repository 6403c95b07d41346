package builtin

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/input"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// tableBuild lets one request at a time build the routing table, whose memory grows with the cluster.
var tableBuild sync.Mutex

// tableBuildQueue has a slot for each request that builds or waits, so few builds can delay a write.
var tableBuildQueue = make(chan struct{}, 32)

// warnOfRoutes says what the built-in proxy will not do for an Ingress, a Gateway or a route.
func (s *Steps) warnOfRoutes(r *Request) error {
	if r.Object == nil || r.Controller || r.Subresource != "" {
		return nil
	}
	object := routeObject(r)
	if object == nil {
		return nil
	}
	reader := &routeReader{decoder: s.Decoder, view: r.View}
	if reader.concernsProxy(object) {
		select {
		case tableBuildQueue <- struct{}{}:
			defer func() { <-tableBuildQueue }()
			tableBuild.Lock()
			defer tableBuild.Unlock()
			r.warn(ingress.WarningsFor(reader.input(), object))
		default:
			r.warn([]string{"The routes were not checked, because the server is busy with others. " +
				"sheepctl describe shows the problems of this object"})
		}
	}
	if reader.err != nil { // no other object may block this one
		r.warn([]string{"The warnings may be incomplete, because a stored object cannot be read. Run sheepctl doctor"})
	}
	return nil
}

// routeObject returns the request's object in the form of package ingress, or nil if it needs no warnings.
func routeObject(r *Request) metav1.Object {
	if i, ok := r.Object.(*networkingv1.Ingress); ok {
		old, ok := r.Old.(*networkingv1.Ingress)
		if ok && maps.Equal(old.Annotations, i.Annotations) && apiequality.Semantic.DeepEqual(old.Spec, i.Spec) {
			return nil
		}
		return i
	}
	var object metav1.Object
	switch kind := r.Kind.GVR(); {
	case kind.Group != gatewayv1.GroupName, keepsCustomSpec(r):
	case kind.Resource == "gateways":
		object = &gatewayv1.Gateway{}
	case kind.Resource == "httproutes":
		object = &gatewayv1.HTTPRoute{}
	case slices.Contains(ingress.OtherRouteResources(), kind.Resource):
		object = &ingress.OtherRoute{}
	}
	if object == nil || !convertCustom(r.Object, object) {
		return nil
	}
	return object
}

// keepsCustomSpec reports whether an update leaves the spec and the annotations of a custom object as they are.
func keepsCustomSpec(r *Request) bool {
	old, existed := r.Old.(*resource.Custom)
	updated, isCustom := r.Object.(*resource.Custom)
	return existed && isCustom && maps.Equal(old.Annotations, updated.Annotations) &&
		reflect.DeepEqual(old.Content["spec"], updated.Content["spec"])
}

// convertCustom reports whether a custom object fits a type. The ingress controller reports those that do not.
func convertCustom(from runtime.Object, to any) bool {
	text, err := json.Marshal(from)
	return err == nil && json.Unmarshal(text, to) == nil
}

// routeReader reads what the routing table is built from, and keeps the first error.
type routeReader struct {
	decoder *resource.Decoder
	view    *fsm.View
	err     error
}

const ingressClasses = "ingressclasses.networking.k8s.io"

// concernsProxy spares the Ingresses of other controllers the build.
func (r *routeReader) concernsProxy(object metav1.Object) bool {
	i, ok := object.(*networkingv1.Ingress)
	if !ok {
		return true
	}
	class := getStored[*networkingv1.IngressClass](r, ingressClasses, ingress.Name{Name: ingress.ClassName(i)})
	return class != nil && class.Spec.Controller == wire.IngressController
}

func (r *routeReader) input() ingress.Input {
	in := ingress.Input{
		IngressClasses:  listStored[*networkingv1.IngressClass](r, ingressClasses),
		Ingresses:       listStored[*networkingv1.Ingress](r, "ingresses.networking.k8s.io"),
		GatewayClasses:  listGatewayAPI[gatewayv1.GatewayClass](r, "gatewayclasses"),
		Gateways:        listGatewayAPI[gatewayv1.Gateway](r, "gateways"),
		HTTPRoutes:      listGatewayAPI[gatewayv1.HTTPRoute](r, "httproutes"),
		ReferenceGrants: listGatewayAPI[gatewayv1.ReferenceGrant](r, "referencegrants"),
		Service:         func(name ingress.Name) *corev1.Service { return getStored[*corev1.Service](r, "services", name) },
		KeyPair: func(name ingress.Name) ingress.KeyPair {
			return ingress.ParseSecret(getStored[*corev1.Secret](r, "secrets", name))
		},
		NamespaceLabels: func(name string) map[string]string {
			if namespace := getStored[*corev1.Namespace](r, "namespaces", ingress.Name{Name: name}); namespace != nil {
				return namespace.Labels
			}
			return nil
		},
	}
	for stored := range r.view.List("configmaps", wire.IngressNamespace) {
		if !strings.HasPrefix(stored.Key.Name, wire.IngressGrantsName("")) {
			continue
		}
		name := ingress.Name{Namespace: wire.IngressNamespace, Name: stored.Key.Name}
		if record := getStored[*corev1.ConfigMap](r, "configmaps", name); record != nil {
			in.Records = append(in.Records, record)
		}
	}
	return in
}

func getStored[T runtime.Object](r *routeReader, groupResource string, name ingress.Name) T {
	object, _, err := resource.Get[T](r.decoder, r.view, groupResource, name.Namespace, name.Name)
	r.err = cmp.Or(r.err, err)
	return object
}

func listStored[T runtime.Object](r *routeReader, groupResource string) []T {
	objects, err := resource.List[T](r.decoder, r.view, groupResource, "")
	r.err = cmp.Or(r.err, err)
	return objects
}

func listGatewayAPI[T any](r *routeReader, name string) (all []*T) {
	for _, custom := range listStored[runtime.Object](r, name+"."+gatewayv1.GroupName) {
		if typed := new(T); convertCustom(custom, typed) {
			all = append(all, typed)
		}
	}
	return all
}

// warn adds warnings that quote the user's text. A header cannot have control characters.
func (r *Request) warn(warnings []string) {
	for _, warning := range warnings {
		r.Warnings = append(r.Warnings, input.OneLine(strings.ToValidUTF8(warning, "")))
	}
}
