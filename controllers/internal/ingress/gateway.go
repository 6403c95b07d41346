package ingress

import (
	"cmp"
	"slices"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// Types of conditions. Each is also the reason when all is well.
const (
	accepted     = "Accepted"
	programmed   = "Programmed"
	resolvedRefs = "ResolvedRefs"
)

// supportedFeatures are the proxy's features by the names of the conformance tests, sorted.
var supportedFeatures = []gatewayv1.FeatureName{
	"Gateway", "GatewayPort8080", "HTTPRoute", "HTTPRouteBackendProtocolH2C", "HTTPRouteBackendProtocolWebSocket",
	"HTTPRouteBackendRequestHeaderModification", "HTTPRouteBackendTimeout", "HTTPRouteHostRewrite", "HTTPRouteMethodMatching",
	"HTTPRoutePathRedirect", "HTTPRoutePathRewrite", "HTTPRoutePortRedirect", "HTTPRouteQueryParamMatching", "HTTPRouteRequestTimeout",
	"HTTPRouteResponseHeaderModification", "HTTPRouteSchemeRedirect", "ReferenceGrant",
}

func (p *pass) createGatewayClass() {
	crd := p.Decoder.Kinds(p.View).Definition(gatewayClasses)
	class := crd.Storage.New().(*resource.Custom)
	class.SetGroupVersionKind(crd.Storage.GVK)
	class.Name, class.Content["spec"] = wire.IngressClass, map[string]any{"controllerName": wire.IngressController}
	p.PrepareForCreate(class)
	c := (&plan.Change{}).Create(class)
	c.Pre = append(c.Pre, fsm.Precondition{Key: crd.Stored.Key, UID: crd.Stored.UID, Revision: crd.Stored.Modified, Live: true})
	p.plan.Add(c)
}

func (p *pass) planGatewayAPI() {
	for _, r := range p.result.GatewayClasses {
		status := gatewayv1.GatewayClassStatus{Conditions: p.conditions(r.Object, r.Object.Status.Conditions, condition(accepted, r.Rejected))}
		// The CRDs of earlier versions lack this field or give it another type.
		if p.hasFeatureList() {
			for _, name := range supportedFeatures {
				status.SupportedFeatures = append(status.SupportedFeatures, gatewayv1.SupportedFeature{Name: name})
			}
		}
		p.setStatus(gatewayClasses, r.Object, &r.Object.Status, &status)
	}
	for _, r := range p.result.Gateways {
		p.setStatus(gateways, r.Object, &r.Object.Status, p.gatewayStatus(r))
	}
	p.planHTTPRoutes()
	for _, name := range otherRouteResources() {
		for _, one := range p.otherRoutes[name].Values() {
			route := one.object
			if route == nil {
				continue
			}
			r := &routes.RouteReport{Parents: p.result.OtherRoutes[route]}
			if len(r.Parents) > 0 || slices.ContainsFunc(route.Status.Parents, isOurs) {
				p.setStatus(name, route, &route.Status, p.routeStatus(route, &route.Status, r))
			}
		}
	}
}

// noReport is that of a route which names none of the proxy's Gateways.
var noReport = &routes.RouteReport{}

func (p *pass) planHTTPRoutes() {
	reports := make(map[*gatewayv1.HTTPRoute]*routes.RouteReport, len(p.result.HTTPRoutes))
	for _, r := range p.result.HTTPRoutes {
		reports[r.Object] = r
	}
	for _, one := range p.httpRoutes.Values() {
		route, r := one.object, cmp.Or(reports[one.object], noReport)
		if route == nil || one.settledFor == r {
			continue
		}
		old := &route.Status.RouteStatus
		foreign := r == noReport && !slices.ContainsFunc(old.Parents, isOurs)
		if foreign || !p.setStatus(httpRoutes, route, old, p.routeStatus(route, old, r)) {
			one.settledFor = r
		}
	}
}

// hasFeatureList reports whether the CRDs are of v1.5 or later, which first served ReferenceGrant as v1.
func (p *pass) hasFeatureList() bool {
	d := p.Decoder.Kinds(p.View).Definition(referenceGrants)
	return d != nil && d.Version(gatewayv1.GroupVersion.Version) != nil
}

// setStatus writes the status of a custom object if it has changed, and reports whether it has.
func (p *pass) setStatus(groupResource string, obj metav1.Object, old, status any) bool {
	if apiequality.Semantic.DeepEqual(old, status) {
		return false
	}
	current := plan.Lookup[*resource.Custom](p.World, groupResource, obj.GetNamespace(), obj.GetName())
	if current == nil {
		return true // World.Err has the cause
	}
	c, updated := &plan.Change{}, current.DeepCopyObject().(*resource.Custom)
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(status)
	if updated.Content["status"] = content; err != nil {
		c.Fail(plan.ObjectError(current, err))
	}
	p.plan.Add(c.Update(current, updated))
	return true
}

// condition is true unless there is a problem.
func condition(kind string, problem *routes.Problem) metav1.Condition {
	if problem == nil {
		return metav1.Condition{Type: kind, Status: metav1.ConditionTrue, Reason: kind}
	}
	return metav1.Condition{Type: kind, Status: metav1.ConditionFalse, Reason: problem.Reason, Message: problem.Message}
}

// trouble is a condition that exists only while there is a problem.
func trouble[T ~string](kind T, problem *routes.Problem) metav1.Condition {
	if problem == nil {
		return metav1.Condition{Type: string(kind)}
	}
	return metav1.Condition{Type: string(kind), Status: metav1.ConditionTrue, Reason: problem.Reason, Message: problem.Message}
}

// conditions merges the wanted conditions into a copy of the old ones. One without a status is removed.
func (p *pass) conditions(obj metav1.Object, old []metav1.Condition, wanted ...metav1.Condition) []metav1.Condition {
	all := slices.Clone(old)
	for _, c := range wanted {
		if c.ObservedGeneration, c.LastTransitionTime = obj.GetGeneration(), p.Timestamp(); c.Status == "" {
			meta.RemoveStatusCondition(&all, c.Type)
		} else {
			meta.SetStatusCondition(&all, c)
		}
	}
	return all
}

func withReason[R ~string](reason R, problem *routes.Problem) *routes.Problem {
	if problem == nil {
		return nil
	}
	return &routes.Problem{Reason: string(reason), Message: problem.Message}
}

func (p *pass) gatewayStatus(r *routes.GatewayReport) *gatewayv1.GatewayStatus {
	status := &gatewayv1.GatewayStatus{}
	var served []uint16
	var invalid, waiting *routes.Problem
	anyValid := false
	for _, l := range r.Listeners {
		listener, unusable, unserved := p.listenerStatus(r, l)
		status.Listeners = append(status.Listeners, listener)
		invalid, waiting = cmp.Or(invalid, l.Rejected, l.Conflict), cmp.Or(waiting, withReason(gatewayv1.GatewayReasonInvalid, unusable), withReason(gatewayv1.GatewayReasonAddressNotAssigned, unserved))
		if anyValid = anyValid || l.Rejected == nil && l.Conflict == nil; unusable == nil && unserved == nil {
			served = append(served, l.Port)
		}
	}
	if len(served) > 0 {
		for _, address := range p.front.addresses(publishedAddresses(r.Object), served...) {
			status.Addresses, waiting = append(status.Addresses, gatewayv1.GatewayStatusAddress{Type: new(gatewayv1.IPAddressType), Value: address}), nil
		}
	}
	if len(status.Addresses) == 0 && waiting == nil {
		waiting = withReason(gatewayv1.GatewayReasonAddressNotAssigned, cmp.Or(p.front.portProblem(served...), p.front.waitProblem()))
	}
	acceptance := condition(accepted, cmp.Or(r.Rejected, withReason(gatewayv1.GatewayReasonListenersNotValid, invalid)))
	if r.Rejected == nil && anyValid {
		acceptance.Status = metav1.ConditionTrue
	}
	status.Conditions = p.conditions(r.Object, r.Object.Status.Conditions, acceptance, condition(programmed, waiting))
	return status
}

// listenerStatus also returns why the listener is not usable, or else why no proxy serves it.
func (p *pass) listenerStatus(r *routes.GatewayReport, l *routes.ListenerReport) (status gatewayv1.ListenerStatus, unusable, unserved *routes.Problem) {
	status = gatewayv1.ListenerStatus{Name: l.Spec.Name, AttachedRoutes: l.AttachedRoutes, SupportedKinds: []gatewayv1.RouteGroupKind{}}
	if l.TakesHTTPRoutes {
		status.SupportedKinds = append(status.SupportedKinds, gatewayv1.RouteGroupKind{Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: routes.KindHTTPRoute})
	}
	var old []metav1.Condition
	for _, before := range r.Object.Status.Listeners {
		if before.Name == l.Spec.Name {
			old = before.Conditions
		}
	}
	var published []string
	if meta.IsStatusConditionTrue(old, programmed) {
		published = publishedAddresses(r.Object)
	}
	rejected := cmp.Or(l.Rejected, l.Conflict)
	if !l.Usable() {
		unusable = withReason(gatewayv1.ListenerReasonInvalid, cmp.Or(r.Rejected, rejected, l.BadReference))
	} else if taken := p.lentPortProblem(l.Port); taken != nil {
		rejected = taken
		unserved = withReason(gatewayv1.ListenerReasonPending, taken)
	} else if len(p.front.addresses(published, l.Port)) == 0 {
		rejected = p.front.portProblem(l.Port)
		unserved = withReason(gatewayv1.ListenerReasonPending, cmp.Or(rejected, p.front.waitProblem()))
	}
	status.Conditions = p.conditions(r.Object, old, condition(accepted, rejected), condition(resolvedRefs, l.BadReference),
		condition(programmed, cmp.Or(unusable, unserved)), trouble(gatewayv1.ListenerConditionConflicted, l.Conflict))
	return status, unusable, unserved
}

func publishedAddresses(g *gatewayv1.Gateway) (addresses []string) {
	for _, a := range g.Status.Addresses {
		addresses = append(addresses, a.Value)
	}
	return addresses
}

func isOurs(parent gatewayv1.RouteParentStatus) bool {
	return parent.ControllerName == wire.IngressController
}

// maxParents is the schema's limit of status.parents.
const maxParents = 32

// routeStatus keeps the entries of other controllers, and the position of each entry.
func (p *pass) routeStatus(route metav1.Object, was *gatewayv1.RouteStatus, r *routes.RouteReport) *gatewayv1.RouteStatus {
	references := condition(resolvedRefs, r.BadReference)
	if r.Object == nil { // only those of an HTTPRoute are checked
		references.Status = ""
	}
	entry := func(report *routes.ParentReport, old []metav1.Condition) gatewayv1.RouteParentStatus {
		partial := cmp.Or(r.Invalid, report.Conflict)
		if report.Rejected != nil {
			partial = nil
		}
		acceptance := condition(accepted, report.Rejected)
		if report.Rejected == nil && r.Ignored != nil { // PartiallyInvalid is only for rules that are dropped
			acceptance.Message = r.Ignored.Message
		}
		return gatewayv1.RouteParentStatus{ParentRef: report.Ref, ControllerName: wire.IngressController, Conditions: p.conditions(route, old,
			acceptance, references, trouble(gatewayv1.RouteConditionPartiallyInvalid, partial))}
	}
	parents, missing := []gatewayv1.RouteParentStatus{}, slices.Clone(r.Parents)
	for _, old := range was.Parents {
		if !isOurs(old) {
			parents = append(parents, old)
		} else if at := slices.IndexFunc(missing, func(o *routes.ParentReport) bool { return apiequality.Semantic.DeepEqual(o.Ref, old.ParentRef) }); at >= 0 {
			parents = append(parents, entry(missing[at], old.Conditions))
			missing = slices.Delete(missing, at, at+1)
		}
	}
	for _, report := range missing[:min(len(missing), max(maxParents-len(parents), 0))] {
		parents = append(parents, entry(report, nil))
	}
	return &gatewayv1.RouteStatus{Parents: parents}
}
