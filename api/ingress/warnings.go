package ingress

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// WarningsFor returns what the author of an Ingress, Gateway, HTTPRoute or OtherRoute must know when applying it to
// the cluster in: all that Build then reports of the object, and what it newly reports of others in the namespace.
//
// A Service, Secret or Gateway that does not exist is no cause, because it may follow in the same manifest.
// Certificates count as valid. in.KeyPair may be nil, and is asked only for the passwords of the object.
//
// It calls Update, so a Tracker that gives warnings must have no other use.
func (t *Tracker) WarningsFor(in Input, object metav1.Object) []string {
	assumed := in
	assumed.KeyPair, assumed.LastGood = func(Name) KeyPair { return usableSecret }, nil
	t.Update(&assumed)
	if s, ok := t.scopeOfApply(&in, object); ok {
		warnings, b := warningsFor(*in.within(s), t.records.excerpt(s.hosts), object)
		if !b.entangled() && t.hasSpaceFor(b.usage) {
			return warnings
		}
	}
	warnings, _ := warningsFor(in, t.records.byNamespace, object)
	return warnings
}

// scopeOfApply returns all that an object depends on or can affect. It reports false if that may be everything.
func (t *Tracker) scopeOfApply(in *Input, object metav1.Object) (s scope, ok bool) {
	var stored []metav1.Object
	switch o := object.(type) {
	case *networkingv1.Ingress:
		stored = versionsOf(in.Ingresses, o)
	case *gatewayv1.HTTPRoute:
		stored = versionsOf(in.HTTPRoutes, o)
	default:
		return scope{}, false
	}
	applied := readRoute(object, ourClasses(in.IngressClasses))
	near, ok := t.partsNear(stored, scope{routes: []*route{applied}})
	if !ok {
		return scope{}, false
	}
	if p := t.partOf[applied.authHost]; p != nil && p != t.shared {
		near[p] = true
	}
	for p := range near {
		s.add(p.scope)
	}
	return t.withShared(s), true
}

func sameName(a, b metav1.Object) bool {
	return a.GetName() == b.GetName() && a.GetNamespace() == b.GetNamespace()
}

// versionsOf returns the stored version of an object, if the list has one.
func versionsOf[T metav1.Object](list []T, object T) []metav1.Object {
	if at := slices.IndexFunc(list, func(other T) bool { return sameName(other, object) }); at >= 0 {
		return []metav1.Object{list[at]}
	}
	return nil
}

// warningsFor also returns the builder of the input with the object.
func warningsFor(in Input, recorded map[string]Grants, object metav1.Object) (warnings []string, _ *builder) {
	assumeSecrets(&in, object)
	assumeGateways(&in, object)
	after, object := withObject(in, object)
	before := sync.OnceValue(func() map[remark]bool {
		known := map[remark]bool{}
		for _, r := range newBuilder(&in, recorded).remarks(object.GetNamespace()) {
			known[r] = true
		}
		return known
	})
	b := newBuilder(&after, recorded)
	var others []string
	for _, r := range b.remarks(object.GetNamespace()) {
		if r.object == object {
			warnings = append(warnings, r.text)
		} else if len(others) < maxOtherWarnings && !before()[r] {
			others = append(others, fmt.Sprintf("%s %s: %s", r.kind, r.object.GetName(), r.text))
		}
	}
	return append(warnings, others...), b
}

// maxOtherWarnings limits the warnings about other objects than the applied one. Those get events too.
const maxOtherWarnings = 8

// A remark is one message of an object's report.
type remark struct {
	kind   string
	object metav1.Object
	text   string
}

// remarks builds the table, and returns those on one namespace.
func (b *builder) remarks(namespace string) (all []remark) {
	b.noted = namespace
	result := b.build()
	seen := map[remark]bool{}
	add := func(kind string, object metav1.Object, intro string, problems ...*Problem) {
		for _, p := range problems {
			if p == nil || p.absentService || object.GetNamespace() != namespace {
				continue
			}
			if r := (remark{kind, object, intro + p.Message}); !seen[r] {
				seen[r] = true
				all = append(all, r)
			}
		}
	}
	for _, r := range result.Ingresses {
		for i := range r.Problems {
			add("Ingress", r.Object, "", &r.Problems[i])
		}
		for _, note := range r.notes {
			add("Ingress", r.Object, "", &Problem{Message: note})
		}
	}
	for _, g := range result.Gateways {
		add(KindGateway, g.Object, "The Gateway is not served: ", g.Rejected)
		for _, l := range g.Listeners {
			add(KindGateway, g.Object, fmt.Sprintf("Listener %s is not served: ", l.Spec.Name), l.Rejected, l.Conflict)
			add(KindGateway, g.Object, fmt.Sprintf("Listener %s: ", l.Spec.Name), l.BadReference)
		}
	}
	for _, r := range result.HTTPRoutes {
		for _, parent := range r.Parents {
			if !parent.gatewayAssumed {
				add(KindHTTPRoute, r.Object, "", parent.Rejected, parent.Conflict)
			}
		}
		add(KindHTTPRoute, r.Object, "", r.rejected, r.Invalid, r.Ignored, r.BadReference)
	}
	for _, route := range b.OtherRoutes {
		for _, parent := range result.OtherRoutes[route] {
			add(route.Kind, route, "", parent.Rejected)
		}
	}
	return all
}

// withObject returns the input after the apply, and the copy of the object that it has.
func withObject(in Input, object metav1.Object) (Input, metav1.Object) {
	switch o := object.(type) {
	case *networkingv1.Ingress:
		in.Ingresses, object = replace(in.Ingresses, new(*o))
	case *gatewayv1.Gateway:
		in.Gateways, object = replace(in.Gateways, new(*o))
	case *gatewayv1.HTTPRoute:
		in.HTTPRoutes, object = replace(in.HTTPRoutes, new(*o))
	case *OtherRoute:
		in.OtherRoutes, object = replace(in.OtherRoutes, new(*o))
	}
	return in, object
}

// replace returns a copy of a list in which object stands for its earlier version.
func replace[T metav1.Object](list []T, object T) ([]T, metav1.Object) {
	if object.GetCreationTimestamp().Time.IsZero() { // it is the youngest
		object.SetCreationTimestamp(metav1.Unix(1<<40, 0))
	}
	others := slices.DeleteFunc(slices.Clone(list), func(other T) bool { return sameName(other, object) })
	return append(others, object), object
}

// usableSecret stands in for one that is not read.
var usableSecret = KeyPair{assumed: true, Passwords: Passwords{Hashes: map[string]string{"": ""}}}

// assumeSecrets spares each apply the parsing of all keys in the cluster.
func assumeSecrets(in *Input, object metav1.Object) {
	passwords := readOptions(object.GetNamespace(), object.GetAnnotations()).passwords
	own := usableSecret
	if in.KeyPair != nil && passwords.Name != "" {
		if stored := in.KeyPair(passwords); !errors.Is(stored.Err, errNoSecret) {
			own.Passwords = stored.Passwords
		}
	}
	in.LastGood = nil
	in.KeyPair = func(name Name) KeyPair {
		if name == passwords {
			return own
		}
		return usableSecret
	}
}

// assumeGateways adds a Gateway without listeners for each absent parent of a route, unless it could be
// another controller's.
func assumeGateways(in *Input, object metav1.Object) {
	isForeign := func(class *gatewayv1.GatewayClass) bool { return class.Spec.ControllerName != wire.IngressController }
	if len(in.GatewayClasses) == 0 || slices.ContainsFunc(in.GatewayClasses, isForeign) {
		return
	}
	var parents []gatewayv1.ParentReference
	switch route := object.(type) {
	case *gatewayv1.HTTPRoute:
		parents = route.Spec.ParentRefs
	case *OtherRoute:
		parents = route.Spec.ParentRefs
	}
	for _, ref := range parents {
		name := referenced(object.GetNamespace(), ref.Namespace, ref.Name)
		isNamed := func(g *gatewayv1.Gateway) bool { return g.Namespace == name.Namespace && g.Name == name.Name }
		if !slices.ContainsFunc(in.Gateways, isNamed) {
			in.Gateways = append(slices.Clip(in.Gateways), &gatewayv1.Gateway{
				ObjectMeta: metav1.ObjectMeta{Namespace: name.Namespace, Name: name.Name},
				Spec:       gatewayv1.GatewaySpec{GatewayClassName: gatewayv1.ObjectName(in.GatewayClasses[0].Name)},
			})
		}
	}
}
